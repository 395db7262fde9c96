package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"resilver/config"
	"resilver/gossip/peer"
	"resilver/healing/node/datadir"
	"resilver/healing/rebuild/journal/journaltest"
	"resilver/watchdog/state"
)

func writeConfig(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "r.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

const loopbackConfig = "cluster: {name: a, join: ['127.0.0.1:7373'], bind: 127.0.0.1}\npolicy: {keep_serving: 1}\n"

func TestCheckConfig(t *testing.T) {
	stdout, stderr, code := runCLI(t.Context(), "check-config", "../../../deploy/resilver.example.yaml")
	if code != 0 || !strings.HasSuffix(stdout, "resilver.example.yaml: ok\n") || !strings.Contains(stderr, "cluster.gossip_key_file") || !strings.Contains(stderr, "(warning)\n") {
		t.Errorf("example: exit %d\n%s%s", code, stdout, stderr)
	}
	bad := writeConfig(t, "lease: {ttl: 5, ttl: 6}\ncluster:\n  nam: a\n")
	want := []string{":1:14: lease.ttl: ", ":1:17: lease.ttl: ", ":2:1: cluster.name: ", ":2:1: cluster.join: ", ":3:3: cluster.nam: "}
	stdout, stderr, code = runCLI(t.Context(), "check-config", bad)
	if code != 2 || stdout != "" || strings.Count(stderr, "\n") != len(want) {
		t.Errorf("bad: exit %d\n%s%s", code, stdout, stderr)
	}
	for _, w := range want {
		if !strings.Contains(stderr, bad+w) {
			t.Errorf("no %s in\n%s", w, stderr)
		}
	}
	stdout, _, code = runCLI(t.Context(), "check-config", bad, "-o", "json")
	var out checkConfigOutput
	if err := json.Unmarshal([]byte(stdout), &out); err != nil || code != 2 || out.OK || len(out.Problems) != len(want) || out.Problems[0].Line != 1 || out.Problems[0].Column != 14 {
		t.Errorf("bad json: exit %d, %v\n%s", code, err, stdout)
	}
	if _, stderr, code = runCLI(t.Context(), "check-config", "/nonexistent"); code != 2 || strings.Count(stderr, "\n") != 1 {
		t.Errorf("missing: exit %d\n%s", code, stderr)
	}
}

// TestCheckConfigRefusesWhatRunRefuses checks that both commands report all problems at once, each with its position.
func TestCheckConfigRefusesWhatRunRefuses(t *testing.T) {
	bad := writeConfig(t, loopbackConfig+"lease: {ttl: 2s}\nrebuild:\n  xtrabackup: {args: [--throttle=5, --compress]}\n  mariabackup: {args: [--stream=foo, --pass=hidden]}\n  preserve: ['*']\n")
	want := []string{":3:14: lease.ttl: 2s is too short; use at least 4s\n", ":5:37: rebuild.xtrabackup.args[1]: --compress ",
		":6:24: rebuild.mariabackup.args[0]: --stream ", ":6:38: rebuild.mariabackup.args[1]: --pass ", ":7:14: rebuild.preserve[0]: "}
	for _, args := range [][]string{{"check-config", bad}, {"run", "--config", bad}} {
		_, stderr, code := runCLI(t.Context(), args...)
		if code != 2 || strings.Count(stderr, "\n") != len(want) || strings.Contains(stderr, "hidden") {
			t.Errorf("%v: exit %d\n%s", args, code, stderr)
		}
		for _, w := range want {
			if !strings.Contains(stderr, bad+w) {
				t.Errorf("%v: no %s in\n%s", args, w, stderr)
			}
		}
	}
}

// TestCheckConfigValidatesCertificates checks that a certificate must match the cluster and node names, the key and the
// CA, as `resilver run` also requires.
func TestCheckConfigValidatesCertificates(t *testing.T) {
	dir := t.TempDir()
	issue := func(ca, cluster, node string) {
		t.Helper()
		ca, out := filepath.Join(dir, ca), filepath.Join(dir, ca, node)
		if _, err := os.Stat(ca); err != nil {
			if err := peer.InitCA(ca, cluster); err != nil {
				t.Fatal(err)
			}
		}
		if err := errors.Join(os.MkdirAll(out, 0o700), peer.Issue(ca, out, cluster, node, []string{"127.0.0.1"}, time.Hour)); err != nil {
			t.Fatal(err)
		}
	}
	issue("a", "orders", "db1")
	issue("a", "orders", "db2")
	issue("b", "orders", "db1")
	for name, c := range map[string]struct{ cluster, node, ca, cert, key, says string }{
		"valid":                      {"orders", "db1", "a/ca.crt", "a/db1/db1.crt", "a/db1/db1.key", ""},
		"another cluster":            {"order", "db1", "a/ca.crt", "a/db1/db1.crt", "a/db1/db1.key", `certificate is for cluster "orders", expected "order"`},
		"another node's certificate": {"orders", "db1", "a/ca.crt", "a/db2/db2.crt", "a/db2/db2.key", `certificate is for node "db2", expected "db1"`},
		"another key":                {"orders", "db1", "a/ca.crt", "a/db1/db1.crt", "a/db2/db2.key", "private key does not match"},
		"another CA":                 {"orders", "db1", "b/ca.crt", "a/db1/db1.crt", "a/db1/db1.key", "not signed by"},
		"missing certificate":        {"orders", "db1", "a/ca.crt", "a/db3/db3.crt", "a/db1/db1.key", "a/db3/db3.crt is not accessible: no such file"},
		"missing CA":                 {"orders", "db1", "c/ca.crt", "a/db1/db1.crt", "a/db1/db1.key", "c/ca.crt is not accessible: no such file"},
		"CA file has no certificate": {"orders", "db1", "a/db1/db1.key", "a/db1/db1.crt", "a/db1/db1.key", "no PEM certificate in it"},
	} {
		conf := writeConfig(t, fmt.Sprintf("node: {name: %s}\ncluster:\n  name: %s\n  join: ['127.0.0.1:7373']\n  bind: 127.0.0.1\n  tls:\n    ca: %s\n    cert: %s\n    key: %s\npolicy: {keep_serving: 1}\n",
			c.node, c.cluster, filepath.Join(dir, c.ca), filepath.Join(dir, c.cert), filepath.Join(dir, c.key)))
		_, stderr, code := runCLI(t.Context(), "check-config", conf)
		if (code != 0) != (c.says != "") || !strings.Contains(stderr, c.says) || code != 0 && (code != 2 || strings.Count(stderr, "\n") != 1) {
			t.Errorf("%s: exit %d\n%s", name, code, stderr)
		}
	}
}

func TestRunRefusesConfiguration(t *testing.T) {
	open := writeConfig(t, "cluster: {name: a, join: ['192.0.2.1:7373'], bind: 0.0.0.0}\n")
	_, stderr, code := runCLI(t.Context(), "run", "--config", open)
	if code != 2 || strings.Count(stderr, "resilver: "+open) != 2 || !strings.Contains(stderr, "`resilver certs init`") {
		t.Errorf("open cluster: exit %d\n%s", code, stderr)
	}
	bad := writeConfig(t, "cluster: {name: a, join: []}\nfoo: 1\n")
	_, stderr, code = runCLI(t.Context(), "run", "--config", bad)
	if code != 2 || strings.Count(stderr, "resilver: "+bad) != 2 {
		t.Errorf("bad: exit %d\n%s", code, stderr)
	}
}

func TestStartGuardNeedsOnlyTheStateDirectory(t *testing.T) {
	state := t.TempDir()
	typo := writeConfig(t, "lease: {ttl: soon}\nstate_dir: "+state+"\n")
	if _, stderr, code := runCLI(t.Context(), "start-guard", "--config", typo); code != 0 {
		t.Errorf("a typo elsewhere: exit %d\n%s", code, stderr)
	}
	if err := os.WriteFile(filepath.Join(state, "journal.json"), []byte("not a journal"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, stderr, code := runCLI(t.Context(), "start-guard", "--config", typo); code != 1 || strings.Count(stderr, "\n") != 1 {
		t.Errorf("an unreadable journal: exit %d\n%s", code, stderr)
	}
}

// TestStartGuardWithABrokenConfiguration checks that an error that hides state_dir keeps mysqld down only if a rebuild
// is in progress or cannot be ruled out. The error is printed in either case.
func TestStartGuardWithABrokenConfiguration(t *testing.T) {
	state, knows, live, marked, lost := t.TempDir(), t.TempDir(), t.TempDir(), t.TempDir(), t.TempDir()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(datadir.MarkNoStart(marked, "rebuild r1"))
	must(os.WriteFile(filepath.Join(lost, "journal.json"), []byte("not a journal"), 0o600))
	must(os.WriteFile(filepath.Join(knows, "last.json"), []byte(`{"datadir":"`+live+`"}`), 0o600))
	file := filepath.Join(state, "a-file")
	must(os.WriteFile(file, nil, 0o600))
	for _, c := range []struct {
		name, text, datadir string
		code                int
	}{
		{"no yaml", "state_dir: STATE\na: [\n", "", 0},
		{"no yaml above", "a: [\n 'state_dir': \"STATE\"  # here\n", live, 0},
		{"duplicate key", "state_dir: STATE\nstate_dir: /no/such\n", live, 0},
		{"drop-in names another datadir", "state_dir: KNOWS\na: [\n", "/no/such/datadir", 0},
		{"state_dir unknown, no marker", "state_dir: [x\n", live, 0},
		{"a rebuild in one of two state directories", "state_dir: STATE\nstate_dir: LOST\n", live, 2},
		{"a rebuild", "state_dir: LOST\na: [\n", live, 2},
		{"a marker", "state_dir: STATE\na: [\n", marked, 2},
		{"state_dir unknown, a marker", "state_dir: [x\n", marked, 2},
		{"state_dir unknown, datadir gone", "state_dir: [x\n", "/no/such/datadir", 2},
		{"state_dir and datadir unknown", "state_dir: x\n", "", 2},
		{"in one line", "{state_dir: STATE, a: [\n", "", 2},
		{"state_dir cannot be read", "state_dir: FILE\na: [\n", live, 2},
	} {
		conf := writeConfig(t, strings.NewReplacer("STATE", state, "KNOWS", knows, "LOST", lost, "FILE", file).Replace(c.text))
		_, stderr, code := runCLI(t.Context(), "start-guard", "--config", conf, "--datadir", c.datadir)
		if code != c.code || !strings.Contains(stderr, conf+":") || strings.Contains(stderr, "may start because") != (code == 0) {
			t.Errorf("%s: exit %d, want %d\n%s", c.name, code, c.code, stderr)
		}
	}
}

// TestNoSuchFileSaysWhatToDo checks the exit code for a missing file, and that the error is one line with the file's
// name and the fix.
func TestNoSuchFileSaysWhatToDo(t *testing.T) {
	none := filepath.Join(t.TempDir(), "none")
	for args, c := range map[string]struct {
		code int
		cure string
	}{
		"check-config " + none:                             {2, "; specify the file to check, such as /etc/resilver/resilver.yaml\n"},
		"run --config " + none:                             {2, "; specify an existing file with --config FILE; the default is /etc/resilver/resilver.yaml\n"},
		"start-guard --config " + none:                     {2, "; specify an existing file with --config FILE; the default is /etc/resilver/resilver.yaml\n"},
		"finish --config " + none:                          {2, "; specify an existing file with --config FILE; the default is /etc/resilver/resilver.yaml\n"},
		"supervise --start --config " + none:               {2, "; specify an existing file with --config FILE; the default is /etc/resilver/resilver.yaml\n"},
		"supervise --config " + none + " -- /bin/sh":       {2, "; specify an existing file with --config FILE; the default is /etc/resilver/resilver.yaml\n"},
		"grants --config " + none:                          {2, "; specify an existing file with --config FILE, or omit the flag to use the defaults\n"},
		"grants --password-file " + none:                   {2, "; create the file first, with mode 0600 and the password in it\n"},
		"certs issue --cluster a --node db1 --dir " + none: {1, "; create the CA with `resilver certs init`, or specify its directory with --dir\n"},
	} {
		_, stderr, code := runCLI(t.Context(), strings.Fields(args)...)
		if code != c.code || !strings.Contains(stderr, none) || !strings.HasSuffix(stderr, "no such file or directory"+c.cure) || strings.Count(stderr, "\n") != 1 {
			t.Errorf("%s: exit %d, want %d\n%s", args, code, c.code, stderr)
		}
	}
}

// TestGrantsWithAPassword checks that the password from the file is quoted, and is also set on an existing account. If
// the file cannot be read, no statement may be printed, because it would create an account without a password.
func TestGrantsWithAPassword(t *testing.T) {
	if stdout, stderr, code := runCLI(t.Context(), "grants", "--flavor", "mariadb"); code != 2 || stdout != "" || !strings.Contains(stderr, "--password-file") {
		t.Errorf("no file is named: exit %d\n%s%s", code, stdout, stderr)
	}
	file := filepath.Join(t.TempDir(), "password")
	for _, c := range []struct {
		text string
		mode os.FileMode
		code int
	}{{"", 0o600, 2}, {"open\n", 0o644, 2}, {`it's a \ secret` + "\n", 0o600, 0}} {
		if err := errors.Join(os.RemoveAll(file), os.WriteFile(file, []byte(c.text), c.mode)); err != nil {
			t.Fatal(err)
		}
		for _, flavor := range []string{"mysql", "mariadb"} {
			stdout, stderr, code := runCLI(t.Context(), "grants", "--flavor", flavor, "--role", "sidecar", "--password-file", file)
			if code != c.code || (stdout == "") != (code != 0) || (stderr == "") != (code == 0) {
				t.Errorf("%s, %q with mode %o: exit %d\n%s%s", flavor, c.text, c.mode, code, stdout, stderr)
			}
			identified := `IDENTIFIED BY 'it''s a \\ secret' PASSWORD EXPIRE NEVER;`
			if flavor == "mariadb" { // MariaDB would write a cleartext password to its binary log
				identified = "IDENTIFIED BY PASSWORD '*"
				if code == 0 && (strings.Contains(stdout, "secret") || !strings.Contains(stdout, "strict_password_validation=@s;")) {
					t.Errorf("the password is printed, or its hash may be refused:\n%s", stdout)
				}
			}
			for _, want := range []string{"CREATE USER IF NOT EXISTS ", "ALTER USER "} {
				if want += "'resilver'@'localhost' " + identified; code == 0 && !strings.Contains(stdout, want) {
					t.Errorf("%s: no %s in\n%s", flavor, want, stdout)
				}
			}
		}
	}
}

// TestInstallGuideConfigurationsAreValid loads the YAML blocks that docs/install-manual.md tells people to paste.
func TestInstallGuideConfigurationsAreValid(t *testing.T) {
	text, err := os.ReadFile("../../../docs/install-manual.md")
	if err != nil {
		t.Fatal(err)
	}
	blocks := strings.Split(string(text), "```yaml\n")[1:]
	if len(blocks) == 0 {
		t.Fatal("no block of YAML")
	}
	dir := t.TempDir()
	for _, block := range blocks {
		block, _, _ = strings.Cut(block, "```")
		block = strings.ReplaceAll(block, "/etc/resilver", dir)
		for _, name := range regexp.MustCompile(dir+`/\S+`).FindAllString(block, -1) {
			if err := os.WriteFile(name, []byte("x"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := config.Load(strings.NewReader(block), "install-manual.md"); err != nil {
			t.Errorf("%v\n%s", err, block)
		}
	}
}

// TestFinish checks that finish needs only state_dir from the configuration, and prints nothing if there is nothing to
// do.
func TestFinish(t *testing.T) {
	state := t.TempDir()
	conf := writeConfig(t, "lease: {ttl: soon}\nstate_dir: "+state+"\n")
	if stdout, stderr, code := runCLI(t.Context(), "finish", "--config", conf); code != 0 || stdout+stderr != "" {
		t.Errorf("nothing to do: exit %d\n%s%s", code, stdout, stderr)
	}
	if _, stderr, code := runCLI(t.Context(), "finish", "--config", filepath.Join(state, "none.yaml")); code != 2 || stderr == "" {
		t.Errorf("no such file: exit %d\n%s", code, stderr)
	}
	if err := os.WriteFile(filepath.Join(state, "journal.json"), []byte("not a journal"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, stderr, code := runCLI(t.Context(), "finish", "--config", conf); code != 1 || strings.Count(stderr, "\n") != 1 {
		t.Errorf("an unreadable journal: exit %d\n%s", code, stderr)
	}
}

// TestFinishAfterAWipe checks that finish succeeds after the data was deleted, but reports that mysqld may not start.
func TestFinishAfterAWipe(t *testing.T) {
	h := journaltest.New(t, state.StepStage, false)
	h.Journal.Wiped = true
	h.Save(t)
	conf := writeConfig(t, "state_dir: "+h.StateDir+"\n")
	if stdout, stderr, code := runCLI(t.Context(), "finish", "--config", conf, "-o", "json"); code != 0 || stderr != "" || !strings.Contains(stdout, `"may_start": false`) {
		t.Errorf("exit %d\n%s%s", code, stdout, stderr)
	}
}

// TestStartGuardWithoutConfiguration checks that mysqld may start if resilver is installed but not configured.
func TestStartGuardWithoutConfiguration(t *testing.T) {
	if _, err := os.Stat(defaultConfig); err == nil {
		t.Logf("%s exists: there is nothing to try on this machine", defaultConfig)
		return
	}
	for _, command := range []string{"start-guard", "finish"} {
		if _, stderr, code := runCLI(t.Context(), command); code != 0 {
			t.Errorf("%s: exit %d\n%s", command, code, stderr)
		}
	}
}

// TestSupervise checks that supervise runs the command after --, passes on the environment without resilver's
// variables, and exits when its context is cancelled.
func TestSupervise(t *testing.T) {
	dir := t.TempDir()
	conf := writeConfig(t, loopbackConfig+"state_dir: "+dir+"/state\n")
	outFile, err := os.Create(filepath.Join(dir, "out"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = outFile.Close() }()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var errs bytes.Buffer
	ended := make(chan int, 1)
	go func() {
		ended <- Program{Stdout: outFile, Stderr: &errs, Environ: []string{"KEPT=1", "RESILVER_FAILPOINT=x"}}.
			Main(ctx, []string{"supervise", "--config", conf, "--", "env", "--null"})
	}()
	for deadline := time.Now().Add(10 * time.Second); ; time.Sleep(10 * time.Millisecond) {
		out, _ := os.ReadFile(outFile.Name())
		if bytes.Contains(out, []byte("KEPT=1\x00")) {
			if bytes.Contains(out, []byte("RESILVER_")) {
				t.Errorf("mysqld's environment: %q", out)
			}
			break
		}
		if time.Now().After(deadline) {
			t.Fatalf("nothing was started: %q", out)
		}
	}
	cancel()
	if code := <-ended; code != 0 {
		t.Errorf("exit %d\n%s", code, errs.String())
	}
	if _, stderr, code := runCLI(t.Context(), "supervise", "--config", conf, "--start"); code != 4 || !strings.Contains(stderr, "supervise.sock: connect: no such file or directory; check that `resilver supervise` is running") {
		t.Errorf("nobody to start it: exit %d\n%s", code, stderr)
	}
	if _, stderr, code := runCLI(t.Context(), "supervise", "--config", conf, "--start", "--", "mysqld"); code != 2 {
		t.Errorf("what to start is the supervisor's: exit %d\n%s", code, stderr)
	}
	if _, stderr, code := runCLI(t.Context(), "supervise", "--config", conf, "--", "nosuchmysqld"); code != 2 || !strings.Contains(stderr, "find nosuchmysqld") {
		t.Errorf("no program: exit %d\n%s", code, stderr)
	}
}

func TestCerts(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "certs")
	if stdout, stderr, code := runCLI(t.Context(), "certs", "init", "--dir", dir, "--cluster", "orders"); code != 0 || !strings.Contains(stdout, "gossip.key") {
		t.Fatalf("init: exit %d\n%s%s", code, stdout, stderr)
	}
	if info, err := os.Stat(filepath.Join(dir, "gossip.key")); err != nil || info.Mode() != 0o600 {
		t.Errorf("gossip.key: %v, %v", info, err)
	}
	key, _ := os.ReadFile(filepath.Join(dir, "gossip.key"))
	if _, stderr, code := runCLI(t.Context(), "certs", "init", "--dir", dir, "--cluster", "orders"); code != 1 || strings.Count(stderr, "\n") != 1 {
		t.Errorf("init again: exit %d\n%s", code, stderr)
	}
	if again, _ := os.ReadFile(filepath.Join(dir, "gossip.key")); !bytes.Equal(key, again) {
		t.Error("the gossip key was replaced")
	}
	if _, stderr, code := runCLI(t.Context(), "certs", "issue", "--dir", dir, "--out", dir, "--cluster", "orders", "--node", "db1", "--host", "127.0.0.1"); code != 0 {
		t.Fatalf("issue: exit %d\n%s", code, stderr)
	}
	if _, _, code := runCLI(t.Context(), "certs", "issue", "--dir", dir, "--cluster", "orders", "--node", "db2", "--days", "0"); code != 2 {
		t.Errorf("issue for no day: exit %d", code)
	}
	stdout, _, code := runCLI(t.Context(), "certs", "show", filepath.Join(dir, "db1.crt"), filepath.Join(dir, "ca.crt"), "-o", "json")
	var all []certificateOutput
	if err := json.Unmarshal([]byte(stdout), &all); err != nil || code != 0 || len(all) != 2 || all[0].Node == nil || *all[0].Node != "db1" || all[1].Node != nil || !all[1].CA {
		t.Errorf("show: exit %d, %v\n%s", code, err, stdout)
	}
	// The generated files must be valid in a configuration.
	conf := writeConfig(t, strings.ReplaceAll("node: {name: db1}\ncluster: {name: orders, join: ['192.0.2.1:7373'], gossip_key_file: D/gossip.key, tls: {ca: D/ca.crt, cert: D/db1.crt, key: D/db1.key}}\n", "D", dir))
	if stdout, stderr, code := runCLI(t.Context(), "check-config", conf, "-o", "json"); code != 0 || strings.Contains(stdout, "cluster.tls") {
		t.Errorf("check-config: exit %d\n%s%s", code, stdout, stderr)
	}
}

func TestCompletionRejectsUnknownShell(t *testing.T) {
	if stdout, _, code := runCLI(t.Context(), "completion", "bash"); code != 0 || !strings.Contains(stdout, "resilver") {
		t.Errorf("bash: exit %d\n%s", code, stdout)
	}
	if stdout, stderr, code := runCLI(t.Context(), "completion", "foo"); code != 2 || stdout != "" || !strings.Contains(stderr, "foo") {
		t.Errorf("foo: exit %d\n%s%s", code, stdout, stderr)
	}
}
