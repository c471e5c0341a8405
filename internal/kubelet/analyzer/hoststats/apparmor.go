package hoststats

import "os"

// AppArmor reports whether AppArmor is enabled in the kernel.
func AppArmor() bool {
	content, err := os.ReadFile("/sys/module/apparmor/parameters/enabled")
	if err != nil {
		return false
	}
	return len(content) > 0 && content[0] == 'Y'
}
