package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"resilver/config/quote"
	"resilver/config/quote/quotetest"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// textInjectingDaemon is a fake sidecar that appends text to every string in its responses. If failure is set, its
// requests fail.
type textInjectingDaemon struct {
	*fakeDaemon
	text    string
	failure error
}

func (f textInjectingDaemon) Status(context.Context) (admin.Status, error) {
	return f.status(), f.failure
}
func (f textInjectingDaemon) Plan(ctx context.Context, w admin.PlanRequest) (admin.Plan, error) {
	p, _ := f.fakeDaemon.Plan(ctx, w)
	return withTextInjected(p, f.text), f.failure
}
func (f textInjectingDaemon) RebuildHistory(context.Context) ([]model.Record, error) {
	return []model.Record{withTextInjected(healedRecord(), f.text)}, f.failure
}
func (f textInjectingDaemon) Events(context.Context, time.Time) ([]model.Event, error) {
	return []model.Event{withTextInjected(model.Event{Time: stampAt(1)}, f.text)}, f.failure
}
func (f textInjectingDaemon) Lease(ctx context.Context) (model.ConsensusState, error) {
	l, _ := f.fakeDaemon.Lease(ctx)
	l.Lease, l.Pauses, l.Breaker = &model.LeaseInfo{}, []model.Pause{{}}, model.Breaker{Open: true}
	return withTextInjected(l, f.text), f.failure
}
func (f textInjectingDaemon) Doctor(context.Context) (admin.Doctor, error) {
	return withTextInjected(admin.Doctor{Findings: []admin.Finding{{Verdict: model.Fail}, {Verdict: admin.Warn}}}, f.text), f.failure
}
func (f textInjectingDaemon) Cancel(context.Context, string) (admin.CancelResponse, error) {
	return admin.CancelResponse{InProgress: new(true), ID: f.text}, f.failure
}
func (f textInjectingDaemon) Ack(context.Context, string) (admin.AckResponse, error) {
	return withTextInjected(admin.AckResponse{Breaker: &model.Breaker{Open: true}, Lease: &model.LeaseInfo{}}, f.text), f.failure
}
func (f textInjectingDaemon) AckDataLoss(context.Context, string) (admin.AckDataLossResponse, error) {
	return withTextInjected(admin.AckDataLossResponse{}, f.text), f.failure
}
func (f textInjectingDaemon) Rebuild(context.Context, admin.RebuildRequest) (admin.RebuildResponse, error) {
	return withTextInjected(admin.RebuildResponse{}, f.text), f.failure
}

func (f textInjectingDaemon) status() admin.Status {
	s := statusAtStep(state.StepStage, 1<<20)
	s.Pauses, s.Breaker, s.NeverSeen = append(s.Pauses, model.Pause{}), model.Breaker{Open: true}, append(s.NeverSeen, "")
	return withTextInjected(s, f.text)
}

// withTextInjected appends text to every string in value. It first fills nil pointers and empty slices, so that every
// field is covered.
func withTextInjected[T any](value T, text string) T {
	injectText(reflect.ValueOf(&value).Elem(), text)
	return value
}

func injectText(v reflect.Value, text string) {
	switch v.Kind() {
	case reflect.String:
		if _, known := v.Interface().(model.Verdict); !known && v.CanSet() {
			v.SetString(v.String() + text)
		}
	case reflect.Pointer:
		if v.IsNil() && v.CanSet() {
			v.Set(reflect.New(v.Type().Elem()))
		}
		injectText(v.Elem(), text)
	case reflect.Slice:
		if v.Len() == 0 && v.CanSet() {
			v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		}
		for i := range v.Len() {
			injectText(v.Index(i), text)
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if v.Type().Field(i).IsExported() && v.Type().Field(i).Type != reflect.TypeFor[time.Time]() {
				injectText(v.Field(i), text)
			}
		}
	}
}

// controlCharacters returns the line breaks in out, and all other characters that a terminal would interpret instead of
// displaying.
func controlCharacters(out string) string {
	return strings.Map(func(r rune) rune {
		if r != '\n' && quote.Line(string(r)) == string(r) {
			return -1
		}
		return r
	}, out)
}

// TestUntrustedTextCannotControlTerminal checks that no name, message or reason from the sidecar, a file or ssh adds a
// line or a control sequence to a command's output.
func TestUntrustedTextCannotControlTerminal(t *testing.T) {
	file := filepath.Join(t.TempDir(), "c.yaml")
	runAllCommands := func(text string) map[string]string {
		out := map[string]string{}
		for name, failure := range map[string]error{"": nil, " fails": errors.New("no " + text), " is refused": admin.Refuse([]model.Guard{{ID: "lease" + text, Verdict: model.Fail, Reason: text, Hint: text}})} {
			socket := serve(t, textInjectingDaemon{&fakeDaemon{}, text, failure})
			for _, args := range []string{"status", "plan", "plan --all", "history", "history r", "events", "lease", "doctor --all --config " + file, "rebuild", "cancel", "ack", "ack --data-loss", "resume --node"} {
				words := append(strings.Fields(args), "--socket", socket)
				if args == "resume --node" {
					words = []string{"resume", "--node", text + ".", "--socket", socket}
				}
				stdout, stderr, _ := runCLI(t.Context(), words...)
				out[args+name] = controlCharacters(stdout + stderr)
				if stdout+stderr == "" {
					t.Errorf("%s%s says nothing", args, name)
				}
				stdout, _, _ = runCLI(t.Context(), append(words, "-o", "json")...)
				if !json.Valid([]byte(stdout)) || strings.Trim(controlCharacters(stdout), "\n") != "" {
					t.Errorf("%s%s: JSON with %q: %q", args, name, text, stdout)
				}
			}
		}
		var b strings.Builder
		s := screen{w: sanitizeText(&b), isTerminal: true}
		var page strings.Builder
		printStatus(&page, textInjectingDaemon{text: text}.status())
		s.show(page.String())
		synctest.Test(t, func(t *testing.T) {
			r := withTextInjected(healedRecord(), text)
			r.ID = "r1"
			seen := []pollResponse{{status: statusWaitingFor(text)}, {history: []model.Record{r}}}
			f := progressWatcher{client: &scriptedClient{responses: seen}, out: sanitizeText(&b), id: "r1", width: 500}
			if _, err := f.run(t.Context()); err != nil {
				t.Error(err)
			}
		})
		out["in place"] = controlCharacters(b.String())
		return out
	}
	want := runAllCommands("x")
	for _, text := range slices.Concat(quotetest.HostileStrings(), []string{"\r\x1b[K", "\x7f", "\u009b2J"}) {
		if text == "" {
			continue
		}
		for args, got := range runAllCommands(text) {
			if got != want[args] {
				t.Errorf("%s with %q moves the terminal by %q, not %q", args, text, got, want[args])
			}
		}
	}
}

func statusWaitingFor(text string) admin.Status {
	s := statusAtStep(state.StepStage, 1<<20)
	for _, n := range s.Nodes {
		if n.Rebuild != nil {
			n.Rebuild.WaitingFor = text
		}
	}
	return s
}

// TestSanitizedJSONRoundTrips checks that escaped text decodes to the original.
func TestSanitizedJSONRoundTrips(t *testing.T) {
	var out bytes.Buffer
	a := app{Program: Program{Stdout: sanitizeText(&out)}}
	for _, text := range quotetest.HostileStrings() {
		out.Reset()
		var got string
		want := string([]rune(text)) // JSON replaces invalid UTF-8
		if err := errors.Join(a.printJSON(text), json.Unmarshal(out.Bytes(), &got)); err != nil || got != want {
			t.Errorf("%q became %q, %v", text, got, err)
		}
	}
}

// TestNoOutputBypassesSanitizing checks that no source file prints without safeFprintf or the sanitizingWriter.
func TestNoOutputBypassesSanitizing(t *testing.T) {
	files, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	around := regexp.MustCompile(`fmt\.(Print|Fprint\w*\((os|w|a|f)\b)|os\.Std(out|err)\.Write`)
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if found := around.Find(text); found != nil && file != "format.go" && !strings.HasSuffix(file, "_test.go") {
			t.Errorf("%s has %s: use say", file, found)
		}
	}
}
