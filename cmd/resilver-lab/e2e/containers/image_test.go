package containers

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// fakeDocker prints its build arguments, and lists the containers in $CONTAINERS.
const fakeDocker = `#!/bin/sh
case $1 in
build) echo "$@" ;;
ps) printf %s "$CONTAINERS" ;;
*) exit 1 ;;
esac
`

// TestProjectKeepsItsName checks that a checkout that has run never gets another project name, because volumes are
// named after it.
func TestProjectKeepsItsName(t *testing.T) {
	script, err := filepath.Abs("../../../../deploy/container/image.sh")
	if err != nil {
		t.Fatal(err)
	}
	path := t.TempDir()
	if err := os.WriteFile(filepath.Join(path, "docker"), []byte(fakeDocker), 0o755); err != nil {
		t.Fatal(err)
	}
	clone := func(has string) string {
		dir := t.TempDir()
		if err := os.MkdirAll(filepath.Join(dir, has), 0o700); err != nil {
			t.Fatal(err)
		}
		return dir
	}
	image := func(dir, containers string) (tag, env string) {
		cmd := exec.CommandContext(t.Context(), "sh", script, "base")
		cmd.Dir, cmd.Env = dir, []string{"PATH=" + path + ":" + os.Getenv("PATH"), "CONTAINERS=" + containers}
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		_, tag, _ = strings.Cut(string(out), "--tag ")
		text, _ := os.ReadFile(filepath.Join(dir, "deploy/.env"))
		return strings.TrimSuffix(tag, " bin\n"), string(text)
	}

	for what, is := range map[string][2]string{"secrets": {"deploy/secrets", ""}, "containers": {"deploy", "3f2a"}} {
		if tag, env := image(clone(is[0]), is[1]); tag != "resilver-database" || env != "" {
			t.Errorf("a clone that has %s builds %s, with %q", what, tag, env)
		}
	}
	first, moved := clone("deploy"), filepath.Join(t.TempDir(), "moved")
	tag, env := image(first, "")
	if !strings.Contains(env, "\nCOMPOSE_PROJECT_NAME="+tag+"\nRESILVER_IMAGE="+tag+"\n") {
		t.Errorf("a new clone builds %s, with %q", tag, env)
	}
	if other, _ := image(clone("deploy"), ""); other == tag {
		t.Errorf("two clones are called %s", tag)
	}
	if err := os.Rename(first, moved); err != nil {
		t.Fatal(err)
	}
	if again, now := image(moved, ""); again != tag || now != env {
		t.Errorf("a clone that was moved builds %s, with %q", again, now)
	}
}
