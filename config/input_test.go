package config

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestParseDuration(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"0": 0, "0d": 0, "90s": 90 * time.Second, "7d": 168 * time.Hour,
		"1d12h": 36 * time.Hour, "1.5d": 36 * time.Hour, "-1d12h": -36 * time.Hour,
		"2w": 14 * day, "30 days": 30 * day, "1 week": 7 * day, "1 Week 2 Days 90 min": 9*day + 90*time.Minute, "1d500ms": day + time.Second/2,
	} {
		if got, err := ParseDuration(text); err != nil || got != want {
			t.Errorf("%q: got %v, %v; want %v", text, got, err, want)
		}
	}

	for _, text := range []string{"", "d", ".d", "7", "1d12", "1d0", "1d-1h", "1d1d", "1M", "3 months", "1y", "1 2 days", "5 m s", "2 weeks ago", "--1d", "15251w", "106752d", "106751d24h", "7d\u00a0"} {
		if got, err := ParseDuration(text); err == nil {
			t.Errorf("%q was read as %v", text, got)
		}
	}
}

func TestSingleLetterSizesArePowersOf1024(t *testing.T) {
	for text, want := range map[string]Size{
		"512k": 512 << 10, "512K": 512 << 10, "100M": 100 << 20, "2g": 2 << 30, "1.5G": 3 << 29, "1T": 1 << 40,
		"512kB": 512e3, "100MB": 100e6, "2GB": 2e9,
	} {
		if got, err := ParseSize(text); err != nil || got != want {
			t.Errorf("%q: got %d, %v; want %d", text, got, err, want)
		}
	}
}

func TestFileAndEnvironmentAcceptTheSameSpellings(t *testing.T) {
	for word, want := range map[string]bool{"yes": true, "ON": true, "True": true, "No": false, "off": false, "false": false} {
		file := "node.donor: " + word + "\nscan.every: 1d12h\nrebuild.min_free: 2G\n"
		environment, err := FromEnvironment([]string{"RESILVER_NODE_DONOR=" + word, "RESILVER_SCAN_EVERY=1d12h", "RESILVER_REBUILD_MIN_FREE=2G"}, nil)
		if err != nil {
			t.Fatal(err)
		}

		for _, text := range []string{file, environment} {
			cfg, problems := load(t, minimal+text)
			if problems != nil {
				t.Fatal(problems)
			}
			if cfg.Node.Donor != want || cfg.Scan.Every != 36*time.Hour || cfg.Rebuild.MinFree.Bytes != 2<<30 {
				t.Errorf("%q was read as %+v", text, cfg)
			}
		}
	}
}

func TestSharedValuesUseSpellingsOfOlderReleases(t *testing.T) {
	for setting, want := range map[string]string{
		"scan.every=7d": "168h", "scan.every=1d30m": "24h30m", "scan.every=0d": "0s",
		"donor.max_rate=100M": "100MiB", "donor.max_rate=1MB": "1000000",
		"verify.checksum=off": "off", "verify.exclude=[7d]": "[7d]",
	} {
		path, value, _ := strings.Cut(setting, "=")
		if got, err := NormalizeShared(path, value); err != nil || got != want {
			t.Errorf("%s: got %q, %v; want %q", setting, got, err, want)
		}
	}

	_, err := NormalizeShared("policy.mode", "heal\u200b")
	if err == nil || !strings.HasPrefix(err.Error(), "policy.mode: invisible character U+200B") {
		t.Errorf("got %v", err)
	}
}

func TestInvisibleCharactersAreNamed(t *testing.T) {
	for text, want := range map[string]string{
		"log:\n  level: info\u00a0\n":                 "3:14: log.level: invisible character U+00A0 (non-breaking space)",
		"log:\n  level: info\u00a0# why\n":            "3:14: log.level: invisible character U+00A0",
		"log:\n  le\u200bvel: info\n":                 "3:5: log.level: invisible character U+200B",
		"log:\n\u00a0 level: info\n":                  "3:1: level: invisible character U+00A0",
		"log:\n  level:\u00a0info\n":                  "3:9: log: invisible character U+00A0",
		"log:\n  level:\u00a0info\n  format: json\n":  "3:9: level: invisible character U+00A0",
		"log:\n  level: info\n    \u00a0\n":           "4:5: log.level: invisible character U+00A0",
		"log.level: in\ufefffo\n":                     "2:14: log.level: invisible character U+FEFF",
		"log.level: \"info\\u00a0\"\n":                "2:12: log.level: invisible character U+00A0",
		"log.level: info # \x01\n":                    "2:19: log.level: invisible character U+0001",
		"rebuild.methods: [clone,\u2009xtrabackup]\n": "2:25: rebuild.methods[1]: invisible character U+2009",
	} {
		if _, problems := load(t, minimal+text); !strings.Contains(problems.Error(), "f.yaml:"+want) {
			t.Errorf("%q: got %q, want %q", text, problems.Error(), want)
		}
	}
}

func TestInvisibleCharacterHidesItsConsequences(t *testing.T) {
	mismatch := func(c *Config) Problems {
		return Problems{c.Problem("cluster.tls.cert", "certificate mismatch", "")}
	}

	_, err := Load(strings.NewReader(minimal+"node:\n  name:\u00a0db1\n"), "f.yaml", mismatch)
	if err == nil || strings.Contains(err.Error(), "certificate") {
		t.Errorf("got %v", err)
	}
}

func TestHarmlessInvisibleCharactersAreAccepted(t *testing.T) {
	for text, warns := range map[string]bool{
		"\ufeff" + minimal:                       false,
		minimal + "# a\u00a0comment\u200b\r\n":   false,
		minimal + "node.zone: rack\u00a07\n":     true,
		minimal + "scan.max_rate: 10\u00a0MiB\n": true,
	} {
		cfg, problems := load(t, text)
		if problems != nil {
			t.Fatalf("%q: %v", text, problems)
		}
		if got := cfg.Warnings().Error(); strings.Contains(got, "invisible character") != warns {
			t.Errorf("%q: got warnings %q", text, got)
		}
	}
}

func TestUnusableExecutableIsAWarning(t *testing.T) {
	dir := t.TempDir()
	plain := filepath.Join(dir, "plain")
	if err := os.WriteFile(plain, nil, 0o600); err != nil {
		t.Fatal(err)
	}

	const commands = "node.on_role: [%[1]q]\nmysql.service: {kind: command, start: [%[1]q], stop: [%[1]q], status: [%[1]q]}\n"
	for _, c := range []struct {
		file, want string
		count      int
	}{
		{dir + "/missing", "install it, or correct the path", 4},
		{"/bin/sh -c true", "separate arguments with commas", 4},
		{dir, "is not a regular file", 4},
		{plain, "is not executable", 4},
		{"/bin/sh", "/bin/sh", 0},
	} {
		cfg, problems := load(t, minimal+fmt.Sprintf(commands, c.file))
		if problems != nil {
			t.Fatal(problems)
		}
		if got := cfg.Warnings().Error(); strings.Count(got, c.want) != c.count {
			t.Errorf("%s: want %q %d times in\n%s", c.file, c.want, c.count, got)
		}
	}
}
