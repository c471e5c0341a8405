package restic

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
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

func readEnvironment(file string) ([]string, error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("read the storage's credentials: %w", err)
	}
	variables, err := parseEnvironment(string(data))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return variables, nil
}

var variableName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)

// parseEnvironment parses lines of the form NAME=VALUE. A line may begin with "export", and a value may
// be in quotes. Nothing is expanded. Errors quote no value.
func parseEnvironment(text string) (variables []string, _ error) {
	for i, line := range strings.Split(strings.TrimPrefix(text, "\ufeff"), "\n") {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		name, value, found := strings.Cut(strings.TrimPrefix(line, "export "), "=")
		name = strings.TrimSpace(name)
		if !found || !variableName.MatchString(name) {
			return nil, fmt.Errorf("line %d: want NAME=VALUE", i+1)
		}
		if isReserved(name) {
			return nil, fmt.Errorf("line %d: remove %s: Holdfast itself chooses the repository, the password and the host name", i+1, name)
		}
		variables = append(variables, name+"="+unquote(strings.TrimSpace(value)))
	}
	return variables, nil
}

func unquote(value string) string {
	for _, quote := range []string{`"`, `'`} {
		if len(value) >= 2 && strings.HasPrefix(value, quote) && strings.HasSuffix(value, quote) {
			return value[1 : len(value)-1]
		}
	}
	return value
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
