package container

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/config/secret"
)

func TestSecretIsReadFromVariableOrFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "secret")
	must(t, os.WriteFile(file, []byte("0123456789abcdef\n"), 0o644)) // as docker mounts them
	valid := map[string]bool{}
	for variable, fails := range map[string]string{
		"RESILVER_SECRET_FILE=" + file:       "",
		"RESILVER_SECRET=0123456789abcdef":   "",
		"RESILVER_SECRET=short":              "has only 5 characters: generate one with `openssl rand",
		"RESILVER_SECRET_FILE=" + file + "x": "no such file",
		"RESILVER_SECRET_FILE=/dev/null":     "/dev/null contains no secret",
		"RESILVER_SECRET=":                   "openssl rand",
	} {
		ring, err := openKeyring(lookupIn([]string{variable, "RESILVER_CLUSTER_NAME=orders", "RESILVER_NODE_NAME=db1", "RESILVER_STATE_DIR=" + t.TempDir()}), t.TempDir())
		if (err == nil) != (fails == "") || err != nil && !strings.Contains(err.Error(), fails) {
			t.Errorf("%s: %v", variable, err)
		} else if err == nil {
			valid[ring.Status().Active] = true
		}
	}
	if len(valid) != 1 {
		t.Errorf("file and variable make %v", valid)
	}
}

// TestSidecarPasswordSurvivesSecretChange checks that a container that starts with another secret still uses the
// password that its server has. A container with an unwritable state_dir must start too.
func TestSidecarPasswordSurvivesSecretChange(t *testing.T) {
	with := func(text, stateDir string) secret.Secret {
		ring, err := openKeyring(lookupIn([]string{"RESILVER_SECRET=" + text, "RESILVER_CLUSTER_NAME=orders", "RESILVER_NODE_NAME=db1", "RESILVER_STATE_DIR=" + t.TempDir()}), t.TempDir())
		must(t, err)
		path, err := ensureSidecarPasswordFile(ring, stateDir)
		must(t, err)
		password, err := secret.FromFile(path)
		must(t, err)
		return password
	}
	dir := t.TempDir()
	first := with("the first of two secrets", dir)
	if with("the second of two secrets", dir) != first || with("the second of two secrets", t.TempDir()) == first || with("the first of two secrets", "/dev/null/state") != first {
		t.Error("the password is not that of the first start")
	}
}

// TestMountedSecretsAreCopiedPrivately matters because Docker mounts secrets world-readable, which the sidecar refuses.
func TestMountedSecretsAreCopiedPrivately(t *testing.T) {
	dir := t.TempDir()
	createFiles(t, dir, "mounted")
	environ, err := copyMountedSecrets([]string{"A=b", "RESILVER_CLUSTER_TLS_KEY=" + filepath.Join(dir, "mounted"), "RESILVER_MYSQL_PASSWORD_FILE="}, dir)
	if err != nil || environ[0] != "A=b" || environ[2] != "RESILVER_MYSQL_PASSWORD_FILE=" {
		t.Fatalf("%q, %v", environ, err)
	}
	_, path, _ := strings.Cut(environ[1], "=")
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 || filepath.Base(path) == "mounted" {
		t.Errorf("%s: %v, %v", path, info, err)
	}
}
