package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestReplicationTLSFilesAreChecked(t *testing.T) {
	for text, want := range map[string]string{
		"mysql.replication.tls: {cert: /a.crt}":                                  "only one of cert and key",
		"mysql.replication.tls: {ca: ca.pem}":                                    "absolute path",
		"mysql.replication.tls: {cert: /a.crt, key: /a.key}\nnode.arbiter: true": "an arbiter must not hold a key",
	} {
		if _, problems := load(t, minimal+text); problems == nil || !strings.Contains(problems.Error(), want) {
			t.Errorf("%s: %v, want %q", text, problems, want)
		}
	}

	dir := t.TempDir()
	empty := filepath.Join(dir, "empty.pem")
	if err := os.WriteFile(empty, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for key, want := range map[string]string{empty: "not a usable pair", dir: "not a regular file", "/nowhere.key": "/nowhere.key does not exist"} {
		warnings := read(t, minimal+"mysql.replication.tls: {cert: "+empty+", key: "+key+"}").Warnings()
		if !strings.Contains(warnings.Error(), want) {
			t.Errorf("%s: %v, want %q", key, warnings, want)
		}
	}
}
