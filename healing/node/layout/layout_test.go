package layout

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"resilver/healing/node/datadir"
)

// setUpDatadir creates a datadir and the given directories in a temporary directory, and also returns that directory.
func setUpDatadir(t *testing.T, dirs ...string) (datadir.StagingArea, string) {
	t.Helper()
	base, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}

	for _, dir := range append(dirs, "mysql/mysql") {
		if err := os.MkdirAll(filepath.Join(base, dir), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(filepath.Join(base, "mysql", "ibdata1"), nil, 0o600); err != nil {
		t.Fatal(err)
	}

	p, err := datadir.StagingAreaFor(filepath.Join(base, "mysql"), "")
	if err != nil {
		t.Fatal(err)
	}
	return p, base
}

func TestExternalDirsMatchOnlyServerFiles(t *testing.T) {
	p, base := setUpDatadir(t, "logs", "ib", "home", "mysql/sub")
	at := func(path string) string { return filepath.Join(base, path) }
	flat := map[string]string{
		"innodb_data_home_dir": "", "innodb_undo_directory": "./", "innodb_log_group_home_dir": "./", "innodb_doublewrite_dir": "",
		"aria_log_dir_path": at("mysql/"), "relay_log_info_file": "relay-log.info",
		"log_bin_basename": at("mysql/binlog"), "log_bin_index": at("mysql/binlog.index"), "relay_log_basename": at("mysql/relay"),
	}
	if got, err := ExternalDirs(p, flat, "odd Channel"); err != nil || len(got) > 0 {
		t.Errorf("a flat layout: %v, %v", got, err)
	}
	split := map[string]string{
		"log_bin_basename": at("logs/my-bin"), "log_bin_index": at("logs/idx.lst"), "relay_log_basename": at("logs/relay"),
		"innodb_undo_directory": at("ib"), "innodb_log_group_home_dir": "../ib", "innodb_doublewrite_dir": at("ib/"), "aria_log_dir_path": at("ib"),
		"innodb_data_home_dir": at("home"), "innodb_data_file_path": "ibdata1:50M;ibdata2:50M:autoextend", "innodb_temp_data_file_path": "ibtmp1:12M:autoextend",
	}
	if err := os.WriteFile(at("home/ibdata1"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	got, err := ExternalDirs(p, split, "ch_1")
	if err != nil || len(got) != 3 {
		t.Fatalf("a split layout: %+v, %v", got, err)
	}
	for _, o := range got {
		want := map[string]string{
			at("logs"): "my-bin.000001 my-bin.000001.idx my-bin.1000000 my-bin.state idx.lst idx.~rec~ idx.index_crash_safe relay.000007 relay.index relay-ch_1.000001 relay-ch_1.index",
			at("home"): "ibdata1 ibdata2 ibtmp1 ib_buffer_pool ib_buffer_pool.incomplete",
			at("ib"):   "#innodb_redo/ ib_logfile0 undo_001 undo002 undo_1_trunc.log u.ibu #ib_16384_0.dblwr #ib_16384_1.bdblwr aria_log_control aria_log.00000001",
		}[o.Dir.Path]
		match := regexp.MustCompile("^(?:" + strings.Join(o.Patterns, "|") + ")$")
		for name := range strings.FieldsSeq(want) {
			if !match.MatchString(name) {
				t.Errorf("%s: %s is not taken for the server's", o.Dir.Path, name)
			}
		}
		if want == "" {
			t.Errorf("%s was not expected", o.Dir.Path)
		}
		for name := range strings.FieldsSeq("my-bin.01 my-bin.000001.gz my-bin2.000001 relay-ch_2.000001 relay-log.info error.log .resilver undo undo_001.bak undo_001/ ib_logfile0/ ib_logfile #innodb_redo ibdata3 ibdata1/ mysql my-binX000001") {
			if match.MatchString(name) {
				t.Errorf("%s: %s is taken for the server's", o.Dir.Path, name)
			}
		}
	}
	// MySQL's doublewrite files go where the system tablespace is.
	split["innodb_doublewrite_dir"] = ""
	if got, err = ExternalDirs(p, split, "ch_1"); err != nil || !got[0].IsServerFile("#ib_16384_0.dblwr") || got[0].Dir.Path != at("home") {
		t.Errorf("doublewrite files beside the system tablespace: %+v, %v", got, err)
	}
}

func TestExternalDirsRefusesUnsupportedLayouts(t *testing.T) {
	p, base := setUpDatadir(t, "logs", "mysql/sub", "mysql.resilver/old")
	at := func(path string) string { return filepath.Join(base, path) }
	for name, c := range map[string]struct{ variable, path, channel string }{
		"no ibdata1":                     {"innodb_data_home_dir", at("logs"), ""},
		"first data file is not ibdata1": {"innodb_data_file_path", "sys1:12M;ibdata1:12M:autoextend", ""},
		"data file in a subdirectory":    {"innodb_data_file_path", "ibdata1:12M;more/ibdata2:12M:autoextend", ""},
		"external relay_log_info_file":   {"relay_log_info_file", at("logs/relay-log.info"), ""},
		"inside the datadir":             {"log_bin_basename", at("mysql/sub/binlog"), ""},
		"staging area":                   {"relay_log_basename", at("mysql.resilver/old/relay"), ""},
		"missing":                        {"innodb_undo_directory", at("none"), ""},
		"unsupported channel name":       {"relay_log_basename", at("logs/relay"), "Odd channel"},
	} {
		_, err := ExternalDirs(p, map[string]string{c.variable: c.path}, c.channel)
		var place *datadir.LayoutError
		if !errors.As(err, &place) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

// Binary logs whose path leads through a link into the datadir are not external.
func TestExternalBinlogDirResolvesSymlinks(t *testing.T) {
	p, base := setUpDatadir(t)
	link := filepath.Join(base, "link")
	if err := os.Symlink(p.Live.Path, link); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ logs, index, dir, name string }{
		{"/logs/binlog", "", "/logs", "binlog.index"},
		{"/logs/binlog", "/logs/all.index", "/logs", "all.index"},
		{link + "/binlog", "", "", ""},
		{"", "", "", ""},
	} {
		if dir, name := ExternalBinlogDir(p, map[string]string{"log_bin_basename": c.logs, "log_bin_index": c.index}); dir != c.dir || name != c.name {
			t.Errorf("%s %s: %q %q", c.logs, c.index, dir, name)
		}
	}
}

// mariadb-upgrade fails on an unknown directory in the datadir, so MariaDB must be configured to ignore it. MySQL has
// no such option, and needs none.
func TestMariaDBMustIgnoreStagingAreaInDatadir(t *testing.T) {
	p, _ := setUpDatadir(t)
	inside := datadir.StagingAreaInside(p.Live)
	for names, fits := range map[string]bool{"": false, "lost+found": false, ".resilver": true, "lost+found,.resilver": true, "x.resilver": false} {
		paths := map[string]string{"aria_log_dir_path": "./", "ignore_db_dirs": names}
		_, err := ExternalDirs(inside, paths, "")
		var place *datadir.LayoutError
		if fits != (err == nil) || !fits && !errors.As(err, &place) {
			t.Errorf("ignore_db_dirs=%s: %v", names, err)
		}
		if _, err := ExternalDirs(p, paths, ""); err != nil {
			t.Errorf("where nothing is put into the datadir: %v", err)
		}
	}
	if _, err := ExternalDirs(inside, map[string]string{}, ""); err != nil {
		t.Errorf("on MySQL: %v", err)
	}
}
