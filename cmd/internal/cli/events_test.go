package cli

import (
	"context"
	"encoding/json"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/model"
)

func TestEventsText(t *testing.T) {
	var asked time.Time
	happened := []model.Event{{Time: stampAt(1), Text: "paused by ann"}, {Time: stampAt(2), Node: "db2", Text: "broken\x1b[2J:\npurged"}, {Time: stampAt(2), Node: "node10", Text: "healed in 24s"}}
	d := &fakeDaemon{events: func(since time.Time) []model.Event { asked = since; return happened }}
	socket := serve(t, d)
	stdout, stderr, code := runCLI(t.Context(), "events", "--since", "2026-01-02", "--socket", socket)
	if want := `2026-01-02T03:04:01Z  -       paused by ann
2026-01-02T03:04:02Z  db2     broken [2J: purged
2026-01-02T03:04:02Z  node10  healed in 24s
`; code != 0 || stdout != want {
		t.Errorf("exit %d %s\n%s", code, stderr, stdout)
	}
	if want := time.Date(2026, 1, 2, 0, 0, 0, 0, time.UTC); !asked.Equal(want) {
		t.Errorf("asked since %s", asked)
	}
	happened = nil
	if stdout, _, code := runCLI(t.Context(), "events", "--since", "2026-01-02", "--socket", socket); code != 0 || stdout != "no events since 2026-01-02T00:00:00Z\n" {
		t.Errorf("exit %d, %s", code, stdout)
	}
	if stdout, _, code := runCLI(t.Context(), "events", "-o", "json", "--socket", socket); code != 0 || stdout != "" {
		t.Errorf("exit %d, %s", code, stdout)
	}
}

func TestParseSince(t *testing.T) {
	now := time.Date(2026, 12, 20, 8, 0, 0, 0, time.UTC)
	for text, want := range map[string]string{"24h": "2026-12-19T08:00:00Z", "0": "2026-12-20T08:00:00Z", "2026-12-20": "2026-12-20T00:00:00Z",
		"2026-12-20T02:00:00Z": "2026-12-20T02:00:00Z", "2026-12-20T02:00:00+01:00": "2026-12-20T01:00:00Z",
		"7d": "2026-12-13T08:00:00Z", "2026-12-20 02:30": "2026-12-20T02:30:00Z", "d": "", "-1d": "", "999999d": "", "-1h": "", "": "", "night": ""} {
		got, err := parseSince(text, now)
		if (err != nil) != (want == "") || err == nil && got.UTC().Format(time.RFC3339) != want {
			t.Errorf("%q: %s, %v", text, got, err)
		}
	}
}

// TestEventsFollowPrintsEachEventOnce also covers events that happen while the sidecar is being restarted.
func TestEventsFollowPrintsEachEventOnce(t *testing.T) {
	const one, two = `{"time":"2026-01-02T03:04:01.000Z","node":"db2","text":"one"}`, `{"time":"2026-01-02T03:04:02.000Z","node":null,"text":"two"}`
	for output, want := range map[string]string{"text": "2026-01-02T03:04:01Z  db2  one\n2026-01-02T03:04:02Z  -    two\n", "json": one + "\n" + two + "\n"} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			answers := []string{"[" + one + "]", "[" + one + "]", "", "", "[]", "[" + one + "," + two + "]"} // "" means that the sidecar is unreachable
			n := 0
			var out, errs strings.Builder
			s := eventPrinter{app: &app{Program: Program{Stdout: &out, Stderr: &errs}, output: output}, printed: map[string]bool{},
				get: func(context.Context, string) (json.RawMessage, error) {
					answer := answers[min(n, len(answers)-1)]
					if n++; answer == "" {
						return nil, errUnreachable
					}
					return json.RawMessage(answer), nil
				}}
			if err := s.printEvents(ctx, true); err != nil || out.String() != want || strings.Count(errs.String(), "; retrying\n") != 1 || strings.Count(errs.String(), "\n") != 1 {
				t.Errorf("%v\n%s%s", err, &out, &errs)
			}
		})
	}
}

// TestEventsFollowStopsWhenPipeCloses covers `| head`. The command must not wait for the next event, which may be hours
// away.
func TestEventsFollowStopsWhenPipeCloses(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		asked := 0
		s := eventPrinter{app: &app{Program: Program{Stdout: w}}, printed: map[string]bool{}, get: func(context.Context, string) (json.RawMessage, error) {
			if asked++; asked == 3 {
				_ = r.Close()
			}
			return json.RawMessage("[]"), nil
		}}
		if err := s.printEvents(ctx, true); err != nil || asked != 3 {
			t.Errorf("%v, asked %d times", err, asked)
		}
	})
}
