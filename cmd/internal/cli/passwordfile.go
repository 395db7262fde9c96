package cli

import (
	"io"

	"resilver/config/secret"
)

// readPasswordFile reads a password file that a flag names, and warns of characters that are probably not meant.
func readPasswordFile(warnings io.Writer, path string) (secret.Secret, error) {
	if stray := secret.StrayCharacters(path); stray != "" {
		safeFprintf(warnings, "warning: %s. Fix: %s\n", stray, secret.StrayFix)
	}
	return secret.FromFile(path)
}
