package tool

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// writeScript writes a shell script that stands in for a tool.
func writeScript(t *testing.T, dir, name, script string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	if err := os.WriteFile(path, []byte("#!/bin/sh\n"+script+"\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestVersionIsCachedUntilBinaryChanges(t *testing.T) {
	dir := t.TempDir()
	const says = `echo asked >> "$(dirname "$0")/asked"; echo "x based on MySQL server 8.4.7 Linux"`
	path := writeScript(t, dir, "xtrabackup", says)
	f := Finder{Dirs: []string{dir}}
	for range 3 {
		if n, err := f.versionOf(t.Context(), path); n != 80407 || err != nil {
			t.Fatal(n, err)
		}
	}
	writeScript(t, dir, "xtrabackup", strings.Replace(says, "8.4.7", "8.4.10", 1))
	if n, err := f.versionOf(t.Context(), path); n != 80410 || err != nil {
		t.Error(n, err)
	}
	if b, _ := os.ReadFile(dir + "/asked"); string(b) != "asked\nasked\n" {
		t.Errorf("asked: %q", b)
	}
	if _, err := f.versionOf(t.Context(), dir+"/none"); err == nil {
		t.Error("no program, and a version")
	}
}

// TestFullDiskIsNamed covers InnoDB's messages, which give only the errno.
func TestFailureReasonKeepsFirstError(t *testing.T) {
	l := &stderrBuffer{}
	_, _ = io.WriteString(l, "[ERROR] InnoDB: the cause\n"+strings.Repeat("[ERROR] InnoDB: a consequence\n", 5))
	if said := l.failureReason(); !strings.HasPrefix(said, "[ERROR] InnoDB: the cause; ") {
		t.Errorf("it says %q", said)
	}
}

func TestFullDiskIsNamed(t *testing.T) {
	l := &stderrBuffer{}
	_, _ = io.WriteString(l, "[ERROR] InnoDB: preallocating 98304 bytes for file lab/t.ibd failed with error 28\n")
	if said := l.failureReason(); !strings.HasSuffix(said, "error 28 (no space left on device)") {
		t.Errorf("it says %q", said)
	}
}

func TestStderrBufferKeepsErrorLines(t *testing.T) {
	l := &stderrBuffer{}
	for _, part := range []string{"[00] 2026-11-23 09:15:46 Connecting\n[01] 2026-11-23 09:15:46 Streaming ./t/errors.ibd to <STDOUT>\n",
		"[00] 2026-11-23 09:15:46 ", "Failed to connect to MariaDB server: ", "Access denied for user\n", strings.Repeat("x", 5000) + "\n",
		"2026-11-23  9:15:46 0 [ERROR] InnoDB: no\n\n", "2024-05-03T10:11:12.123456-00:00 0 [Note] [MY-011825] [Xtrabackup] failed to say"} {
		if n, err := l.Write([]byte(part)); n != len(part) || err != nil {
			t.Fatal(n, err)
		}
	}
	if got, want := l.failureReason(), "Failed to connect to MariaDB server: Access denied for user; [ERROR] InnoDB: no"; got != want {
		t.Errorf("reason %q", got)
	}
	if got := l.lastLine(); !strings.HasSuffix(got, "failed to say") {
		t.Errorf("last %q", got)
	}
	for range 100 {
		_, _ = l.Write([]byte("[00] 2026-11-23 09:15:46 line\n"))
	}
	if n := len(strings.Split(l.tailText(), "\n")); n > maxTailLines+1 {
		t.Errorf("%d lines kept", n)
	}
	if (&stderrBuffer{}).failureReason() != "" {
		t.Error("nothing was said")
	}
}

func TestSuccessNeedsExitStatusAndSuccessLine(t *testing.T) {
	dir := t.TempDir()
	for name, c := range map[string]struct{ script, says string }{
		"ok":             {"echo '[00] 2026-11-23 09:15:46 completed OK!' >&2", ""},
		"fails at last":  {"echo 'completed OK!' >&2; exit 1", "exit status 1"},
		"says nothing":   {"exit 0", "did not print"},
		"says more":      {"echo 'completed OK!' >&2; echo 'error: not at all' >&2", "not at all"},
		"is killed":      {"kill -9 $$", "killed"},
		"does not start": {"", "no such file"},
	} {
		path := filepath.Join(dir, "none")
		if c.script != "" {
			path = writeScript(t, dir, "tool", c.script)
		}
		child, err := Command{Argv: []string{path}, UID: uint32(os.Geteuid())}.Start()
		if err == nil {
			err = child.WaitForSuccess(t.Context())
		}
		if (err == nil) != (c.says == "") || err != nil && !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %v", name, err)
		}
	}
	// The tool ignores SIGTERM, but its whole process group must still be killed.
	path := writeScript(t, dir, "tool", "trap '' TERM; sleep 1000 & sleep 1000")
	child, err := Command{Argv: []string{path}, UID: uint32(os.Geteuid())}.Start()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeoutCause(t.Context(), 50*time.Millisecond, errors.New("too late"))
	defer cancel()
	if err := child.Wait(ctx); err == nil || !strings.Contains(err.Error(), "too late") {
		t.Error(err)
	}
}

func TestOpenFileLimitIsNamed(t *testing.T) {
	var l stderrBuffer
	for _, line := range []string{ // mariadb-backup 10.11
		"2026-12-30  0:59:13 0 [ERROR] InnoDB: Error number 24 means 'Too many open files'",
		"2026-12-30  0:59:13 0 [ERROR] InnoDB: File ./s00/t585.ibd: 'open' returned OS error 224.",
		"2026-12-30  0:59:13 0 [Warning] InnoDB: Cannot open './s00/t585.ibd'.",
		"[00] FATAL ERROR: 2026-12-30 00:59:13 Failed to validate first page of the file s00/t585, error 61",
	} {
		l.addLine(line)
	}
	if reason := l.failureReason(); !strings.HasPrefix(reason, tooManyFilesHint) {
		t.Errorf("the reason is %q", reason)
	}
}
