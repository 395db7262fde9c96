package sandbox

import (
	"os"
	"slices"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/sys/asuser"
)

func TestZoneFileHasTheRecordedOffsets(t *testing.T) {
	zone := []model.ZoneOffset{{From: 0, Seconds: -12600}, {From: 1000, Seconds: 7200}, {From: 3e9, Seconds: -12600}}
	file, err := zoneFile(zone)
	check(t, err)
	location, err := time.LoadLocationFromTZData("recorded", file)
	check(t, err)
	for at, want := range map[int64]int{-5: -12600, 999: -12600, 1000: 7200, 3e9 - 1: 7200, 3e9: -12600, 9e9: -12600} {
		if _, got := time.Unix(at, 0).In(location).Zone(); got != want {
			t.Errorf("the offset at %d is %d, want %d", at, got, want)
		}
	}

	for _, invalid := range [][]model.ZoneOffset{{{From: 5}, {From: 5}}, {{Seconds: 1e6}}} {
		if _, err := zoneFile(invalid); err == nil {
			t.Errorf("%v is accepted", invalid)
		}
	}
}

func TestSettingsNameNoPathAndNoLibrary(t *testing.T) {
	root, err := asuser.Open(resolveLinks(t.TempDir()))
	check(t, err)
	defer root.Close()

	got, err := (&workDir{root: root}).useSettings(&model.DataSettings{Stopwords: &model.Stopwords{File: []byte("walrus")}, Variables: map[string]string{
		"time_zone": "America/Port-au-Prince", "old_mode": "",
		"init_file": "x.sql", "plugin_load": "x.so", "general_log_file": "x", "ft_stopword_file": "/etc/hosts", "innodb_undo_directory": "..",
		"innodb_ft_server_stopword_table": "../x", "collation_server": "x --init-file=y",
	}})
	check(t, err)
	want := []string{"--loose-old-mode=", "--loose-default-time-zone=America/Port-au-Prince", "--ft-stopword-file=" + root.Join(stopwordsFileName)}
	if !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
	if content, err := os.ReadFile(root.Join(stopwordsFileName)); err != nil || string(content) != "walrus" {
		t.Errorf("the stop words are %q: %v", content, err)
	}
}
