package cli

import (
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/healing/node/datadir"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

// TestJSONOutputIsAlwaysOneValue checks that with -o json, stdout is exactly one JSON value even after an error, and
// that the error also goes to stderr as text.
func TestJSONOutputIsAlwaysOneValue(t *testing.T) {
	dir := t.TempDir()
	put := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
		return path
	}
	valid := put("fine.yaml", loopbackConfig+"state_dir: "+dir+"/fine\n")
	corruptJournal := put("torn.yaml", loopbackConfig+"state_dir: "+dir+"/torn\n")
	put("torn/journal.json", "not a journal")
	invalid := put("wrong.yaml", "cluster: {name: a, join: []}\nfoo: 1\n")
	invalidYAML := put("blind.yaml", "state_dir: "+dir+"/fine\na: [\n")
	live := filepath.Join(dir, "live")
	if err := os.Mkdir(live, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := datadir.MarkNoStart(live, "rebuild r1"); err != nil {
		t.Fatal(err)
	}
	certs := filepath.Join(dir, "certs")
	refused := admin.Refuse([]model.Guard{{ID: "not-primary", Verdict: model.Fail}})
	for _, test := range []struct {
		args string
		err  error // returned by the sidecar
		code int
		want string // a substring of the JSON
	}{
		{args: "status", want: `"cluster":"orders"`},
		{args: "plan", want: `"node":"db2"`},
		{args: "plan --all", want: `"node":"db2"`},
		{args: "lease", want: `"cluster_id":"c1"`},
		{args: "history", want: `[{"id":"r1"`},
		{args: "history r1", want: `[{"id":"r1"`},
		{args: "events", want: `{"time":"2026-01-02T03:04:01.000Z","node":"db2","kind":"health","text":"broken: purged","cure":null,"id":null}`},
		{args: "events", err: errors.New("disk on fire"), code: 1, want: `{"code":"failed","error":"disk on fire","guards":[]}`},
		{args: "events --since x", code: 2, want: `{"code":"usage"`},
		{args: "history r9", code: 2, want: `{"code":"usage","error":"the history has no entry r9`},
		{args: "rebuild", want: `{"id":"r1"`},
		{args: "rebuild --follow", want: `[{"id":"r1"`},
		{args: "rebuild", err: refused, code: 3, want: `{"code":"refused"`},
		{args: "rebuild --from db9", err: admin.UsageErrorf("--from db9: nobody"), code: 2, want: `{"code":"usage","error":"--from db9: nobody","guards":[]}`},
		{args: "cancel", want: `{"under_way":true,"id":"r1"}`},
		{args: "cancel", err: errors.New("disk on fire"), code: 1, want: `{"code":"failed","error":"disk on fire","guards":[]}`},
		{args: "pause --reason x", want: `{}`},
		{args: "pause", code: 2, want: `{"code":"usage","error":"required flag`},
		{args: "pause --reason x --for -1s", code: 2, want: `{"code":"usage"`},
		{args: "resume", want: `{}`},
		{args: "ack", want: `{"breaker":{"open":true`},
		{args: "ack", err: model.ErrNoQuorum, code: 1, want: `{"code":"no-quorum"`},
		{args: "--version", want: `"version":"1.2.3"`},
		{args: "version", want: `"version":"1.2.3"`},
		{args: "grants", want: `[{"role":"sidecar"`},
		{args: "grants --role king", code: 2, want: `{"code":"usage"`},
		{args: "check-config " + valid, want: `"ok":true`},
		{args: "check-config " + invalid, code: 2, want: `"ok":false`},
		{args: "check-config /none", code: 2, want: `{"code":"usage"`},
		{args: "certs init --cluster a --dir " + certs, want: `"ca":`},
		{args: "certs init --cluster a --dir " + certs, code: 1, want: `{"code":"failed"`},
		{args: "certs issue --cluster a --node db1 --dir " + certs, want: `"cert":`},
		{args: "certs show " + certs + "/ca.crt", want: `[{"file":`},
		{args: "certs show /none", code: 1, want: `{"code":"failed"`},
		{args: "run --config " + invalid, code: 2, want: `{"code":"usage"`},
		{args: "supervise --start --config " + valid, code: 4, want: `{"code":"unreachable","error":"start mysqld: the supervisor is unreachable`},
		{args: "start-guard --config " + valid, want: `{"may_start":true,"reason":null,"warning":null}`},
		{args: "start-guard --config " + corruptJournal, code: 1, want: `{"may_start":false,"reason":"the journal`},
		{args: "start-guard --config " + valid + " --datadir " + live, code: 1, want: `{"may_start":false,"reason":"a marker file blocks mysqld from starting on ` + live + ` (`},
		{args: "start-guard --config " + invalidYAML, want: `{"may_start":true,"reason":null,"warning":"` + invalidYAML},
		{args: "start-guard --config " + invalidYAML + " --datadir " + live, code: 2, want: `{"may_start":false,"reason":"` + invalidYAML},
		{args: "finish --config " + valid, want: `{"may_start":true,"reason":null,"warning":null}`},
		{args: "finish --config " + corruptJournal, code: 1, want: `{"may_start":false,"reason":"the journal`},
		{args: "finish --config /none", code: 2, want: `{"may_start":false,"reason":"read configuration`},
		{args: "reboot", code: 2, want: `{"code":"usage","error":"unknown command`},
		{args: "status --loud", code: 2, want: `{"code":"usage","error":"unknown flag`},
	} {
		d := &fakeDaemon{err: test.err, history: []model.Record{healedRecord()}, statuses: []admin.Status{statusAtStep("", 0)}}
		args := append(strings.Fields(test.args), "--socket", serve(t, d), "-o", "json")
		stdout, stderr, code := runCLI(t.Context(), args...)
		if got := requireSingleJSONValue(t, stdout); code != test.code || !strings.Contains(got, test.want) {
			t.Errorf("%s: exit %d, want %d with %s in\n%s%s", test.args, code, test.code, test.want, stdout, stderr)
		}
		if code != 0 && !strings.HasPrefix(stderr, "resilver: ") && !strings.HasPrefix(test.args, "check-config") {
			t.Errorf("%s: nothing for people: %s", test.args, stderr)
		}
	}
	for _, args := range []string{"status", "status --watch", "plan", "history", "history r1", "events", "events --follow", "lease", "rebuild --follow", "cancel", "pause --reason x", "resume", "ack"} {
		stdout, _, code := runCLI(t.Context(), append(strings.Fields(args), "--socket", dir+"/none", "-o", "json")...)
		if got := requireSingleJSONValue(t, stdout); code != 4 || !strings.Contains(got, `{"code":"unreachable","error":"the sidecar cannot be reached`) {
			t.Errorf("%s of nobody: exit %d\n%s", args, code, stdout)
		}
	}
}

// requireSingleJSONValue fails the test unless text is exactly one JSON value. It returns that value in compact form.
func requireSingleJSONValue(t *testing.T, text string) string {
	t.Helper()
	in := json.NewDecoder(strings.NewReader(text))
	var value json.RawMessage
	if err := in.Decode(&value); err != nil {
		t.Errorf("no JSON: %v in %q", err, text)
		return ""
	}
	if err := in.Decode(new(any)); !errors.Is(err, io.EOF) {
		t.Errorf("more than one value: %q", text)
	}
	var b strings.Builder
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(value); err != nil {
		t.Error(err)
	}
	return b.String()
}
