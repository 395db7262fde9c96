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

// full is a double that has something in every field, or refuses with it.
type full struct {
	*daemon
	text string
	no   error
}

func (f full) Status(context.Context) (admin.Status, error) { return f.status(), f.no }
func (f full) Plan(ctx context.Context, w admin.PlanRequest) (admin.Plan, error) {
	p, _ := f.daemon.Plan(ctx, w)
	return filled(p, f.text), f.no
}
func (f full) History(context.Context) ([]model.Record, error) {
	return []model.Record{filled(healed(), f.text)}, f.no
}
func (f full) Events(context.Context, time.Time) ([]model.Event, error) {
	return []model.Event{filled(model.Event{Time: at(1)}, f.text)}, f.no
}
func (f full) Lease(ctx context.Context) (model.ConsensusState, error) {
	l, _ := f.daemon.Lease(ctx)
	l.Lease, l.Pauses, l.Breaker = &model.LeaseInfo{}, []model.Pause{{}}, model.Breaker{Open: true}
	return filled(l, f.text), f.no
}
func (f full) Doctor(context.Context) (admin.Doctor, error) {
	return filled(admin.Doctor{Findings: []admin.Finding{{Verdict: model.Fail}, {Verdict: admin.Warn}}}, f.text), f.no
}
func (f full) Cancel(context.Context, string) (admin.CancelResponse, error) {
	return admin.CancelResponse{InProgress: new(true), ID: f.text}, f.no
}
func (f full) Ack(context.Context, string) (admin.AckResponse, error) {
	return filled(admin.AckResponse{Breaker: &model.Breaker{Open: true}, Lease: &model.LeaseInfo{}}, f.text), f.no
}
func (f full) AckDataLoss(context.Context, string) (admin.AckDataLossResponse, error) {
	return filled(admin.AckDataLossResponse{}, f.text), f.no
}
func (f full) Rebuild(context.Context, admin.RebuildRequest) (admin.RebuildResponse, error) {
	return filled(admin.RebuildResponse{}, f.text), f.no
}

func (f full) status() admin.Status {
	s := status(state.StepStage, 1<<20)
	s.Pauses, s.Breaker, s.NeverSeen = append(s.Pauses, model.Pause{}), model.Breaker{Open: true}, append(s.NeverSeen, "")
	return filled(s, f.text)
}

// filled puts a text behind every other one in a value, and makes what is missing of it.
func filled[T any](value T, text string) T {
	fill(reflect.ValueOf(&value).Elem(), text)
	return value
}

func fill(v reflect.Value, text string) {
	switch v.Kind() {
	case reflect.String:
		if _, known := v.Interface().(model.Verdict); !known && v.CanSet() {
			v.SetString(v.String() + text)
		}
	case reflect.Pointer:
		if v.IsNil() && v.CanSet() {
			v.Set(reflect.New(v.Type().Elem()))
		}
		fill(v.Elem(), text)
	case reflect.Slice:
		if v.Len() == 0 && v.CanSet() {
			v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		}
		for i := range v.Len() {
			fill(v.Index(i), text)
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if v.Type().Field(i).IsExported() && v.Type().Field(i).Type != reflect.TypeFor[time.Time]() {
				fill(v.Field(i), text)
			}
		}
	}
}

// moves are the lines of an output, and what in it a terminal would not merely show.
func moves(out string) string {
	return strings.Map(func(r rune) rune {
		if r != '\n' && quote.Line(string(r)) == string(r) {
			return -1
		}
		return r
	}, out)
}

// TestTextOfOthersStaysText: no name, message or reason that comes from the daemon, a file
// or ssh adds a line to what any command says, or a control sequence.
func TestTextOfOthersStaysText(t *testing.T) {
	file := filepath.Join(t.TempDir(), "c.yaml")
	looks := func(text string) map[string]string {
		out := map[string]string{}
		for name, no := range map[string]error{"": nil, " fails": errors.New("no " + text), " is refused": admin.Refuse([]model.Guard{{ID: "lease" + text, Verdict: model.Fail, Reason: text, Hint: text}})} {
			socket := serve(t, full{&daemon{}, text, no})
			for _, args := range []string{"status", "plan", "plan --all", "history", "history r", "events", "lease", "doctor --all --config " + file, "rebuild", "cancel", "ack", "ack --data-loss", "resume --node"} {
				words := append(strings.Fields(args), "--socket", socket)
				if args == "resume --node" {
					words = []string{"resume", "--node", text + ".", "--socket", socket}
				}
				stdout, stderr, _ := run(t.Context(), words...)
				out[args+name] = moves(stdout + stderr)
				if stdout+stderr == "" {
					t.Errorf("%s%s says nothing", args, name)
				}
				stdout, _, _ = run(t.Context(), append(words, "-o", "json")...)
				if !json.Valid([]byte(stdout)) || strings.Trim(moves(stdout), "\n") != "" {
					t.Errorf("%s%s: JSON with %q: %q", args, name, text, stdout)
				}
			}
		}
		var b strings.Builder
		s := screen{w: onTerminal(&b), terminal: true}
		var page strings.Builder
		statusText(&page, full{text: text}.status())
		s.show(page.String())
		synctest.Test(t, func(t *testing.T) {
			r := filled(healed(), text)
			r.ID = "r1"
			seen := []look{{status: waiting(text)}, {history: []model.Record{r}}}
			f := progressWatcher{ask: &script{looks: seen}, out: onTerminal(&b), id: "r1", width: 500}
			if _, err := f.run(t.Context()); err != nil {
				t.Error(err)
			}
		})
		out["in place"] = moves(b.String())
		return out
	}
	want := looks("x")
	for _, text := range slices.Concat(quotetest.Nasty(), []string{"\r\x1b[K", "\x7f", "\u009b2J"}) {
		if text == "" {
			continue
		}
		for args, got := range looks(text) {
			if got != want[args] {
				t.Errorf("%s with %q moves the terminal by %q, not %q", args, text, got, want[args])
			}
		}
	}
}

func waiting(text string) admin.Status {
	s := status(state.StepStage, 1<<20)
	for _, n := range s.Nodes {
		if n.Rebuild != nil {
			n.Rebuild.WaitingFor = text
		}
	}
	return s
}

// TestJSONIsExact: what is escaped is read back as it was.
func TestJSONIsExact(t *testing.T) {
	var out bytes.Buffer
	a := app{Program: Program{Stdout: onTerminal(&out)}}
	for _, text := range quotetest.Nasty() {
		out.Reset()
		var got string
		want := string([]rune(text)) // JSON has no other bytes
		if err := errors.Join(a.printJSON(text), json.Unmarshal(out.Bytes(), &got)); err != nil || got != want {
			t.Errorf("%q became %q, %v", text, got, err)
		}
	}
}

// TestOneWayOut: nothing here writes around say and the terminal's writer.
func TestOneWayOut(t *testing.T) {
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
