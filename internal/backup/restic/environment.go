package restic

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/envfile"
)

// reserved are the variables that the node controls. They would override the repository or its password,
// or hide snapshots.
var reserved = []string{
	"RESTIC_REPOSITORY", "RESTIC_REPOSITORY_FILE", "RESTIC_PASSWORD", "RESTIC_PASSWORD_FILE", "RESTIC_PASSWORD_COMMAND", "RESTIC_HOST",
}

// withFeatures returns the variable that enables the features of restic that env names, and one that the
// node needs: the device number of a mount may differ in each run, and would make every directory look new.
func withFeatures(env []string) string {
	const name = "RESTIC_FEATURES="
	features := name
	for _, variable := range env {
		if strings.HasPrefix(variable, name) && variable != name {
			features = variable + ","
		}
	}
	return features + "device-id-for-hardlinks"
}

func isReserved(variable string) bool {
	name, _, _ := strings.Cut(variable, "=")
	return slices.Contains(reserved, name)
}

// ReadEnvironment returns the variables of a file as NAME=VALUE.
func ReadEnvironment(file string) ([]string, error) {
	variables, err := envfile.Read(file)
	if err != nil {
		return nil, fmt.Errorf("read the storage's credentials: %w", err)
	}
	var env []string
	for _, v := range variables {
		if isReserved(v.Name) {
			return nil, fmt.Errorf("%s: remove %s: Holdfast itself chooses the repository, the password and the host name", v.Place, v.Name)
		}
		env = append(env, v.Name+"="+v.Value)
	}
	return env, nil
}

var secretName = regexp.MustCompile(`KEY|SECRET|PASS|TOKEN|SAS|ACCOUNT_ID`)

// secretsIn returns the values of the variables that contain credentials, the longest first.
func secretsIn(env []string) (secrets []string) {
	const minLength = 4 // Redacting a shorter value would garble every message.
	for _, variable := range env {
		name, value, _ := strings.Cut(variable, "=")
		if secretName.MatchString(name) && len(value) >= minLength {
			secrets = append(secrets, value)
		}
	}
	slices.SortFunc(secrets, func(a, b string) int { return len(b) - len(a) })
	return secrets
}
