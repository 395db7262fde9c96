package layout

import (
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// isOutputPath is a stand-in for sandbox.IsOutputPath.
func isOutputPath(variable string) bool {
	return slices.Contains([]string{"tmpdir", "log_error", "slow_query_log_file", "innodb_data_file_path", "innodb_temp_tablespaces_dir", "socket"}, variable)
}

// Paths are found both in the running server's variables and in its option files. Files that a clone has anyway are
// left out.
func TestConfiguredEntriesFindsPathsInsideDatadir(t *testing.T) {
	live := t.TempDir()
	for _, dir := range []string{"tmp", "log", "tls", "certs", "keys", "mysql", ".resilver", "#innodb_temp"} {
		if err := os.Mkdir(filepath.Join(live, dir), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for _, file := range []string{"ibdata1", "ca[1].pem", "tls/server.crt", "keys/k"} {
		if err := os.WriteFile(filepath.Join(live, file), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	socket, err := net.Listen("unix", filepath.Join(live, "x.sock"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = socket.Close() }()
	paths := map[string]string{
		"datadir": live + "/", "tmpdir": live + "/tmp:/var/tmp", "log_error": live + "/log/new/../error.log", "socket": live + "/mysql.sock",
		"innodb_data_file_path": "ibdata1:12M:autoextend", "innodb_temp_tablespaces_dir": "./#innodb_temp/", "ssl_ca": "ca[1].pem",
		"ssl_cert": "tls/server.crt", "ssl_capath": live + "/certs", "ssl_key": "", "mysqlx_socket": live + "/x.sock", "ignore_db_dirs": ".resilver",
		"basedir": "/usr/", "version_comment": "see https://example.org/x",
	}
	options := []string{"--slow-query-log-file=" + live + "/later/slow.log", "--keyring-of-tomorrow=" + live + "/keys/k", "--port=3306", "--skip-name-resolve"}
	got := ConfiguredEntries(live, paths, options, isOutputPath)
	want := []string{`ca\[1].pem`, "certs/", "certs/*", "keys/k", "later/", "log/", "tls/server.crt", "tmp/"}
	if !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

// A test start does not write where the option files say, so only this check detects a missing directory.
func TestCheckConfiguredDirsReportsMissingDir(t *testing.T) {
	live := t.TempDir()
	paths := map[string]string{"datadir": live, "tmpdir": "/var/lib/tmp", "log_error": "/none/now/error.log", "socket": "/run/mysqld/mysqld.sock", "ssl_ca": ""}
	for option, missing := range map[string]string{
		"--tmpdir=/none": "/none", "--log-error=/none/at/all/error.log": "/none/at/all", "--log_error=/usr/error.log": "", "--tmpdir=/usr:/none": "/none",
		"--tmpdir=" + live + "/tmp": "", "--ssl-ca=/none/ca.pem": "", "--log-error=error.log": "", "--skip-networking": "",
		"--log-error=/none/now/error.log": "", // unchanged since the server started
		"--socket=/run/gone/mysqld.sock":  "", // mysqld's unit creates the directory
		"--tmpdir=/tmp/none":              "", // not visible from the sidecar's unit
	} {
		err := CheckConfiguredDirs(live, paths, []string{option}, isOutputPath)
		if (err == nil) != (missing == "") || err != nil && !strings.Contains(err.Error(), missing) {
			t.Errorf("%s: %v", option, err)
		}
	}
}
