package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestCommandsWarnOfStrayCharactersInPasswordFile(t *testing.T) {
	dir := t.TempDir()
	password, configuration := filepath.Join(dir, "password"), filepath.Join(dir, "resilver.yaml")
	text := "cluster: {name: orders, join: ['127.0.0.1:7373']}\nnode: {name: db1}\nmysql: {password_file: " + password + "}\n"
	if err := os.WriteFile(configuration, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}

	for content, warns := range map[string]bool{"s3cret\n": false, "s3cret\n\n": true, "s3cret \n": true} {
		if err := os.WriteFile(password, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		for _, args := range [][]string{{"grants", "--flavor", "mariadb", "--password-file", password}, {"check-config", configuration}} {
			stdout, stderr, code := runCLI(t.Context(), args...)
			if output := stdout + stderr; code != 0 || strings.Contains(output, "part of the password") != warns || strings.Contains(output, "s3cret") {
				t.Errorf("%s with %q: exit %d\n%s", args[0], content, code, output)
			}
		}
	}
}
