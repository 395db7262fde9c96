package lab

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

func TestServerCanReachChecksEveryParentDirectory(t *testing.T) {
	top := t.TempDir()
	if err := os.Chmod(filepath.Dir(top), 0o755); err != nil {
		t.Fatal(err)
	}
	inner := filepath.Join(top, "closed", "open")
	if err := os.MkdirAll(inner, 0o755); err != nil {
		t.Fatal(err)
	}
	stranger := systemUsers{uid: 4242, gid: 4242}
	for _, tt := range []struct {
		mode os.FileMode
		want bool
	}{{0o755, true}, {0o711, true}, {0o700, false}, {0o754, false}} {
		if err := os.Chmod(filepath.Join(top, "closed"), tt.mode); err != nil {
			t.Fatal(err)
		}
		for _, path := range []string{inner, filepath.Join(inner, "not", "there", "yet")} {
			if got, err := stranger.serverCanReach(path); err != nil || got != tt.want {
				t.Errorf("through %o to %s: %t, %v, want %t", tt.mode, path, got, err, tt.want)
			}
		}
	}
}

// TestRepositoryIsUsedOnlyIfItsPathIsShortAndPlain checks that labs are stored in the repository only if its path works
// for Unix sockets and MariaDB's scripts.
func TestRepositoryIsUsedOnlyIfItsPathIsShortAndPlain(t *testing.T) {
	top, err := os.MkdirTemp("/tmp", "place-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(top) })
	id := systemUsers{uid: os.Getuid(), gid: os.Getgid()}
	for name, own := range map[string]bool{
		"clone": true, "a clone": false, "it's": false, "$HOME": false, "a:b": false, "klön": false,
		"a/clone/that/lies/much/too/deep/for/sockets": false,
	} {
		repo := filepath.Join(top, name)
		if err := os.MkdirAll(repo, 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(repo, "go.mod"), []byte("module resilver\n"), 0o644); err != nil {
			t.Fatal(err)
		}
		t.Chdir(repo)
		p, err := chooseDirs(id)
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.HasPrefix(p.servers, repo) && strings.HasPrefix(p.labs, repo); got != own {
			t.Errorf("%s: %+v", repo, p)
		}
		if lab := filepath.Join(p.labs, longestLabName); len(lab) > maxLabDirLength {
			t.Errorf("%s is too deep", lab)
		}
	}
}

// TestFailedDownloadNamesTheFixAndLeavesNoFiles covers a machine that has neither a server nor apt.
func TestFailedDownloadNamesTheFixAndLeavesNoFiles(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	for _, e := range []*engine{mysqlEngine(), mariadbEngine()} {
		cache := t.TempDir()
		s, err := ensureUnpacked(t.Context(), describeUnpackedServer(e, cache, e.name), "", io.Discard)
		if err == nil {
			t.Fatalf("got a server from nowhere: %s", s)
		}
		if text := err.Error(); !strings.Contains(text, e.programs[0]) || !strings.Contains(text, "on the PATH") || strings.Contains(text, "\n") {
			t.Errorf("the cure is not named in one line: %s", text)
		}
		entries, err := os.ReadDir(cache)
		if err != nil {
			t.Fatal(err)
		}
		for _, entry := range entries {
			if entry.Name() != e.name+".lock" {
				t.Errorf("%s is left behind", entry.Name())
			}
		}
	}
}

// TestServerIsSelectedBySeries also checks that the error for a series that Debian lacks names the available ones.
func TestServerIsSelectedBySeries(t *testing.T) {
	if _, err := FindOrDownloadServer(t.Context(), MariaDB, "11.4", io.Discard); err == nil || !strings.Contains(err.Error(), "10.11 and 11.8") {
		t.Errorf("MariaDB 11.4: %v", err)
	}
	for series, want := range map[string]bool{"": true, "11.8": true, "11": true, "1": false, "11.8.9": false, "10.11": false} {
		if s := (&Server{Version: "11.8.9"}); s.isInSeries(series) != want {
			t.Errorf("11.8.9 in series %q: want %t", series, want)
		}
	}
}

// TestInstalledServerMustBeSupportedAndComplete checks that a server is not used if it is of the other engine, is too
// old, or lacks one of its tools.
func TestInstalledServerMustBeSupportedAndComplete(t *testing.T) {
	mysql, mariadb := mysqlEngine(), mariadbEngine()
	for _, tt := range []struct {
		engine *engine
		text   string
		want   string
	}{
		{mysql, "Ver 9.7.4-2 for Linux on x86_64 ((Debian))", "9.7.4"},
		{mysql, "Ver 8.0.42-33 for Linux on x86_64 (Percona Server (GPL))", "8.0.42"},
		{mysql, "Ver 8.4.6 for Linux on x86_64 (MySQL Community Server - GPL)", "8.4.6"},
		{mysql, "Ver 8.3.0 for Linux on x86_64 (MySQL Community Server - GPL)", ""},
		{mysql, "Ver 8.0.36 for Linux on x86_64 (MySQL Community)", ""},
		{mysql, "Ver 10.11.18-MariaDB-0+deb12u1 for debian-linux-gnu", ""},
		{mysql, "something else", ""},
		{mariadb, "Ver 10.11.18-MariaDB-0+deb12u1 for debian-linux-gnu on x86_64 (Debian 12)", "10.11.18"},
		{mariadb, "Ver 11.8.2-MariaDB-log for Linux", "11.8.2"},
		{mariadb, "Ver 10.5.29-MariaDB for Linux", ""},
		{mariadb, "Ver 9.7.4-2 for Linux on x86_64 ((Debian))", ""},
	} {
		dir := t.TempDir()
		t.Setenv("PATH", dir)
		script := "#!/bin/sh\necho '" + filepath.Join(dir, "server") + "  " + tt.text + "'\n"
		for _, program := range tt.engine.programs {
			if s, ok := findInstalledServer(t.Context(), tt.engine, ""); ok {
				t.Errorf("%q: taken without %s as %+v", tt.text, program, s)
			}
			if err := os.WriteFile(filepath.Join(dir, program), []byte(script), 0o755); err != nil {
				t.Fatal(err)
			}
		}
		s, ok := findInstalledServer(t.Context(), tt.engine, "")
		if ok != (tt.want != "") || ok && (s.Version != tt.want || s.Engine != tt.engine.name) {
			t.Errorf("%s, %q: taken %t as %+v, want %q", tt.engine.name, tt.text, ok, s, tt.want)
		}
	}
}

func TestConcurrentLabsClaimDifferentSubnets(t *testing.T) {
	const labs = 5
	got := make([]int, labs)
	var wg sync.WaitGroup
	for i := range got {
		dir := t.TempDir()
		wg.Go(func() {
			x, err := claimSubnet(context.Background(), dir, 3)
			if err != nil {
				t.Error(err)
				return
			}
			got[i] = x
		})
		t.Cleanup(func() {
			if err := releaseSubnet(got[i], dir); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	seen := map[int]bool{}
	for _, x := range got {
		if seen[x] {
			t.Errorf("network %d was given twice: %v", x, got)
		}
		seen[x] = true
	}
}

func TestSetPathSetsNestedKeys(t *testing.T) {
	conf := yamlMap{"policy": yamlMap{"broken_for": "5s"}}
	for key, value := range map[string]string{"policy.broken_for": "10s", "policy.budget.node_per_day": "3", "lease.ttl": "1m", "donor.primary": "never"} {
		if err := conf.setPath(key, value); err != nil {
			t.Fatal(err)
		}
	}
	policy := conf["policy"].(yamlMap)
	if policy["broken_for"] != "10s" || policy["budget"].(yamlMap)["node_per_day"] != 3 || conf["lease"].(yamlMap)["ttl"] != "1m" {
		t.Errorf("got %v", conf)
	}
	if err := conf.setPath("a.b", "[1, "); err == nil {
		t.Error("broken YAML was accepted")
	}
}
