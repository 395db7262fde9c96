package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"resilver/gossip/peer"
	"resilver/healing/node/service"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// writeConfigWithCertificates writes a configuration whose node certificate is valid for the given time, and returns
// its path.
func writeConfigWithCertificates(t *testing.T, left time.Duration) string {
	t.Helper()
	dir := t.TempDir()
	if err := errors.Join(peer.InitCA(dir, "a"), peer.Issue(dir, dir, "a", "db2", []string{"127.0.0.1"}, left)); err != nil {
		t.Fatal(err)
	}
	return writeConfig(t, fmt.Sprintf("node: {name: db2}\ncluster:\n  name: a\n  join: ['127.0.0.1:7373', '127.0.0.2:7373']\n  bind: 127.0.0.1\n  tls: {ca: %s/ca.crt, cert: %s/db2.crt, key: %s/db2.key}\n"+
		"donor: {os_user: root}\nstate_dir: %s\n", dir, dir, dir, dir))
}

func TestDoctor(t *testing.T) {
	fine, short := writeConfigWithCertificates(t, 90*day), writeConfigWithCertificates(t, 5*day+time.Hour)
	open := writeConfig(t, loopbackConfig)
	right := admin.Finding{ID: "rights", Verdict: model.Fail, Text: "lacks\nX", Hint: "GRANT X"}
	clock := admin.Finding{ID: "clock", Verdict: admin.Warn, Node: "db3", Text: "ahead", Hint: "timedatectl"}
	server := admin.Finding{ID: "server", Verdict: model.Pass, Text: "answers"}
	for name, c := range map[string]struct {
		args  string
		found []admin.Finding
		file  string // the file that the sidecar was started with
		err   error
		code  int
		want  []string // lines, in this order
	}{
		"fine":                                  {args: "--config " + fine, found: []admin.Finding{server}, want: []string{"db2: nothing to fix; 5 checks passed (--all shows them)\n"}},
		"file of the sidecar":                   {file: fine, found: []admin.Finding{server}, want: []string{"db2: nothing to fix; 5 checks passed"}},
		"all":                                   {args: "--all --config " + fine, found: []admin.Finding{server}, want: []string{"ok    config: " + fine + " is valid\n", "ok    server: answers\n", "5 checks passed\n"}},
		"worst first":                           {args: "--config " + fine, found: []admin.Finding{server, clock, right}, code: 1, want: []string{"FAIL  rights: lacks X\n      Fix: GRANT X\n", "WARN  clock: ahead\n", "db2: 1 to fix, 1 warning; 5 checks"}},
		"a warning":                             {args: "--config " + fine, found: []admin.Finding{clock, clock}, want: []string{"WARN  clock", "db2: nothing to fix, 2 warnings; 4"}},
		"certificate":                           {args: "--config " + short, want: []string{"WARN  certificates: ", "the certificate of db2 expires in 5 days", "\n      Fix: ", "resilver setup --cluster a --renew"}},
		"no configuration":                      {args: "--config /none", code: 1, want: []string{"FAIL  config: ", "/none: no such file", "Fix: run `resilver install`"}},
		"insecure configuration":                {args: "--config " + open, code: 1, want: []string{"FAIL  config: " + open + ":1:1: cluster.tls: the peer port has no certificates: the sidecar cannot start with this configuration\n", "Fix: create them with"}},
		"an older daemon":                       {args: "--config " + fine, err: admin.UsageErrorf("there is no GET /v1/doctor here"), code: 1, want: []string{"FAIL  daemon: the running sidecar is an older release", "systemctl restart resilver"}},
		"state_dir checked without the sidecar": {args: "--all --config " + fine, err: errors.New("on fire"), code: 1, want: []string{"FAIL  daemon: ", "ok    state-dir: "}},
		"sidecar returns an error":              {args: "--config " + fine, err: errors.New("on fire"), code: 1, want: []string{"FAIL  daemon: the sidecar does not respond: on fire", "journalctl -u resilver"}},
	} {
		d := &fakeDaemon{err: c.err, doctor: admin.Doctor{Node: "db2", Config: c.file, Findings: c.found}}
		args := append(strings.Fields("doctor "+c.args), "--socket", serve(t, d))
		stdout, stderr, code := runCLI(t.Context(), args...)
		rest := stdout
		for _, want := range c.want {
			_, after, there := strings.Cut(rest, want)
			if rest = after; !there {
				t.Errorf("%s: no %q, in its place, in\n%s", name, want, stdout)
				break
			}
		}
		if code != c.code || stderr != "" {
			t.Errorf("%s: exit %d, want %d: %s", name, code, c.code, stderr)
		}
		stdout, _, code = runCLI(t.Context(), append(args, "-o", "json")...)
		var out doctorOutput
		if err := json.Unmarshal([]byte(requireSingleJSONValue(t, stdout)), &out); err != nil || code != c.code || out.OK != (code == 0) || len(out.Findings) <= len(c.found) {
			t.Errorf("%s: exit %d, %v: %s", name, code, err, stdout)
		}
	}
}

// TestDoctorReport checks the output of --report, and that it says which information is missing.
func TestDoctorReport(t *testing.T) {
	r := &admin.Report{Resilver: "v1", System: "Debian, Linux 6.1 x86_64", Server: "8.0.42 MySQL Community Server - GPL", Manager: "systemd", Settings: map[string]string{"gtid_mode": "ON"}}
	d := &fakeDaemon{doctor: admin.Doctor{Node: "db2", Report: r}}
	args := []string{"doctor", "--report", "--socket", serve(t, d)}
	stdout, _, code := runCLI(t.Context(), args...)
	if want := "server: 8.0.42 MySQL Community Server - GPL\nresilver: v1, service manager systemd\nsystem: Debian, Linux 6.1 x86_64\ngtid_mode = ON\nno clone yet: run `resilver drill"; code != 0 || !strings.HasPrefix(stdout, want) {
		t.Errorf("exit %d: %s", code, stdout)
	}
	r.Copy = &admin.ReportedCopy{Trigger: "drill", Method: "clone", Outcome: model.Passed, Bytes: 2 << 20, Steps: []model.StepTime{{Name: state.StepStage, Seconds: 1.25}}}
	if stdout, _, code = runCLI(t.Context(), args...); code != 0 || !strings.HasSuffix(stdout, "drill using clone: passed, 2.0 MiB\n  stage: 1.2 s\n") {
		t.Errorf("exit %d: %s", code, stdout)
	}
	d.doctor.Report = nil
	if _, stderr, code := runCLI(t.Context(), args...); code != 1 || !strings.Contains(stderr, "mysqld does not respond") {
		t.Errorf("exit %d: %s", code, stderr)
	}
}

// TestDoctorWithoutDaemon checks that doctor still runs its local checks, and explains why the sidecar does not
// respond.
func TestDoctorWithoutDaemon(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "s")
	stdout, _, code := runCLI(t.Context(), "doctor", "--config", writeConfigWithCertificates(t, 90*day), "--socket", socket)
	if code != 1 || !strings.Contains(stdout, "FAIL  daemon: the sidecar is not running: ") || !strings.Contains(stdout, "db2: 1 to fix; 4 checks") {
		t.Errorf("exit %d\n%s", code, stdout)
	}
	away := &admin.UnreachableError{Socket: "/s", Err: syscall.ECONNREFUSED}
	for name, c := range map[string]struct {
		err        error
		unit       service.UnitState
		text, cure string
	}{
		"failed":        {away, service.UnitState{Known: true, Failed: true, Text: "failed/failed (exit-code)"}, "resilver.service is failed/failed (exit-code)", "journalctl -u resilver"},
		"stopped":       {away, service.UnitState{Known: true, Text: "inactive/dead"}, "is inactive/dead", "systemctl enable --now resilver"},
		"other socket":  {away, service.UnitState{Known: true, Active: true}, "resilver.service is running, but no sidecar responds at /s", "admin.socket"},
		"no unit":       {away, service.UnitState{}, "no response at /s", "resilver run"},
		"no permission": {&admin.UnreachableError{Socket: "/s", Err: fs.ErrPermission}, service.UnitState{Known: true, Active: true}, "not accessible to this user", "as root"},
	} {
		if text, cure := explainNoResponse(c.err, c.unit); !strings.Contains(text, c.text) || !strings.Contains(cure, c.cure) {
			t.Errorf("%s: %s -> %s", name, text, cure)
		}
	}
}
