package cli

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// scriptedClient is a statusClient that returns the next response for each poll, and repeats the last one.
type scriptedClient struct {
	responses []pollResponse
	polls     int
}

type pollResponse struct {
	status  admin.Status
	err     error
	history []model.Record
}

func (s *scriptedClient) current() pollResponse { return s.responses[min(s.polls, len(s.responses))-1] }

func (s *scriptedClient) Status(context.Context) (admin.Status, error) {
	s.polls++
	return s.current().status, s.current().err
}
func (s *scriptedClient) RebuildHistory(context.Context) ([]model.Record, error) {
	return s.current().history, nil
}

var errUnreachable = &admin.UnreachableError{Socket: "/s", Err: fs.ErrNotExist}

func successfulRebuildResponses() []pollResponse {
	running := healedRecord()
	running.Outcome, running.Ended = "", state.Stamp{}
	return []pollResponse{
		{status: statusAtStep(state.StepPreflight, 0)},
		{status: statusAtStep(state.StepStage, 0)},
		{status: statusAtStep(state.StepStage, 1<<20)},
		{err: errUnreachable}, {err: errUnreachable}, // the sidecar is restarted
		{status: statusAtStep(state.StepStage, 4<<20)},
		{status: statusAtStep(state.StepSwap, 5<<20)},
		{status: statusAtStep("", 0), history: []model.Record{running}},
		{status: statusAtStep("", 0), history: []model.Record{{ID: "r9", Outcome: model.Failed}, healedRecord()}},
	}
}

func TestFollowWithoutTerminalPrintsEachStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b strings.Builder
		f := progressWatcher{client: &scriptedClient{responses: successfulRebuildResponses()}, out: &b, id: "r1"}
		record, err := f.run(t.Context())
		if err != nil || record.ID != "r1" || record.Outcome != model.Healed {
			t.Fatalf("%+v, %v", record, err)
		}
		want := `preflight
stage      [............................]   0%  0 B of 5.0 MiB  1.0 MiB/s  ETA 2.0s
swap
healed: 5.0 MiB from db3 in 12s, downtime 1.2s
`
		if b.String() != want {
			t.Errorf("got\n%s\nwant\n%s", b.String(), want)
		}
	})
}

func TestFollowPlainShowsProgressWithinAStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var responses []pollResponse
		for i := range 13 {
			responses = append(responses, pollResponse{status: statusAtStep(state.StepStage, int64(i)<<18)})
		}
		responses = append(responses, pollResponse{history: []model.Record{healedRecord()}})
		var b strings.Builder
		f := progressWatcher{client: &scriptedClient{responses: responses}, out: &b, id: "r1"}
		if _, err := f.run(t.Context()); err != nil {
			t.Fatal(err)
		}
		if n := strings.Count(b.String(), "stage "); n != 2 { // at once, and after five seconds
			t.Errorf("%d lines:\n%s", n, b.String())
		}
	})
}

func TestFollowOnATerminal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b strings.Builder
		f := progressWatcher{client: &scriptedClient{responses: successfulRebuildResponses()}, out: &b, id: "r1", width: 60}
		if _, err := f.run(t.Context()); err != nil {
			t.Fatal(err)
		}
		want := "\r\x1b[Kpreflight" +
			"\r\x1b[Kpreflight  0.5s\n" +
			"\r\x1b[Kstage      [............................]   0%  0 B of 5.0 " +
			"\r\x1b[Kstage      [#####.......................]  20%  1.0 MiB of " +
			"\r\x1b[Kstage      [######################......]  80%  4.0 MiB of " +
			"\r\x1b[Kstage      2.5s\n" +
			"\r\x1b[Kswap" +
			"\r\x1b[Kswap       1.0s\n" +
			"healed: 5.0 MiB from db3 in 12s, downtime 1.2s\n"
		if b.String() != want {
			t.Errorf("got\n%q\nwant\n%q", b.String(), want)
		}
	})
}

func TestFollowGivesUp(t *testing.T) {
	for name, test := range map[string]struct {
		response pollResponse
		target   error
		want     string
	}{
		"daemon gone":  {pollResponse{err: errUnreachable}, fs.ErrNotExist, "resumes when the sidecar is started again"},
		"rebuild gone": {pollResponse{status: statusAtStep("", 0)}, nil, "neither in progress nor in the history"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				begin := time.Now()
				f := progressWatcher{client: &scriptedClient{responses: []pollResponse{test.response}}, out: &strings.Builder{}, id: "r1"}
				_, err := f.run(t.Context())
				if err == nil || !strings.Contains(err.Error(), test.want) || test.target != nil && !errors.Is(err, test.target) {
					t.Errorf("got %v", err)
				}
				if took := time.Since(begin); took < followGiveUpAfter || took > followGiveUpAfter+2*followPollInterval {
					t.Errorf("after %v", took)
				}
			})
		})
	}
}

func TestFollowStopsWithCtrlC(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		f := progressWatcher{client: &scriptedClient{responses: []pollResponse{{status: statusAtStep(state.StepStage, 1)}}}, out: &strings.Builder{}, id: "r1"}
		if _, err := f.run(ctx); err == nil || !strings.Contains(err.Error(), "rebuild r1 continues") {
			t.Errorf("got %v", err)
		}
	})
}

// TestRebuildFollow runs `rebuild --follow` over a real socket, and checks the output and exit code for each outcome.
func TestRebuildFollow(t *testing.T) {
	rolledBack := healedRecord()
	rolledBack.Outcome, rolledBack.Error = model.RolledBack, "start: mysqld died three times"
	for name, test := range map[string]struct {
		record model.Record
		flags  []string
		code   int
		stdout string
		stderr string
	}{
		"healed":      {healedRecord(), nil, 0, "stage      [#####", ""},
		"healed json": {healedRecord(), []string{"-o", "json"}, 0, "[\n  {\n    \"id\": \"r1\"", ""},
		"rolled back": {rolledBack, nil, 1, "rolled-back: 5.0 MiB from db3", "resilver: rebuild r1 of db2 ended with outcome rolled-back: start: mysqld died three times; see `resilver history r1`\n"},
	} {
		t.Run(name, func(t *testing.T) {
			d := &fakeDaemon{statuses: []admin.Status{statusAtStep(state.StepStage, 1<<20), statusAtStep("", 0)}, history: []model.Record{test.record}}
			stdout, stderr, code := runCLI(t.Context(), append(test.flags, "rebuild", "--follow", "--socket", serve(t, d))...)
			if code != test.code || stderr != test.stderr || !strings.Contains(stdout, test.stdout) {
				t.Errorf("exit %d\nstdout:\n%s\nstderr:\n%s", code, stdout, stderr)
			}
		})
	}
}

func TestProgressText(t *testing.T) {
	for _, test := range []struct {
		p    state.Progress
		want string
	}{
		{state.Progress{Step: state.StepTestStart, Bytes: 5, BytesTotal: 5}, "rehearse"},
		{state.Progress{Step: state.StepStage}, "stage"},
		{state.Progress{Step: state.StepStage, Bytes: 3 << 30}, "stage      3.0 GiB"},
		{state.Progress{Step: state.StepStage, Bytes: 2 << 30, BytesTotal: 1 << 30, Rate: 2048}, "stage      [############################] 100%  2.0 GiB of 1.0 GiB  2.0 KiB/s"},
		{state.Progress{Step: state.StepStage, Bytes: -1, BytesTotal: 100, ETASeconds: ptr(200.0)}, "stage      [............................]   0%  -1 B of 100 B  ETA 3m20s"},
		{state.Progress{Step: state.StepStage, Bytes: 50, BytesTotal: 100, Rate: 9, ETASeconds: ptr(5.0), WaitingFor: "no byte from db3 for 12s"}, "stage      [##############..............]  50% waiting: no byte from db3 for 12s"},
		{state.Progress{Step: state.StepStage, Bytes: 3 << 30, Rate: 9, WaitingFor: "db3"}, "stage      3.0 GiB waiting: db3"},
		{state.Progress{Step: state.StepVerify, WaitingFor: "the primary"}, "verify     waiting: the primary"},
	} {
		if got := progressText(test.p); got != test.want {
			t.Errorf("got  %q\nwant %q", got, test.want)
		}
	}
}

func TestSecondsText(t *testing.T) {
	for seconds, want := range map[float64]string{0: "0.0s", 1.25: "1.2s", 48.4: "48s", 192: "3m12s", 7500: "2h05m", -3: "-3.0s"} {
		if got := secondsText(seconds); got != want {
			t.Errorf("%v: %s, want %s", seconds, got, want)
		}
	}
}

// TestFollowWaitsForPendingCloneUnlessOperatorMustAct also checks that a history entry from an older lease is ignored.
func TestFollowWaitsForPendingCloneUnlessOperatorMustAct(t *testing.T) {
	for _, c := range []struct {
		guard string
		token uint64
		ends  bool
	}{{"closable", 9, false}, {"errant", 9, true}, {"errant", 8, false}} {
		synctest.Test(t, func(t *testing.T) {
			waits := model.Record{ID: "r1", Token: c.token, Outcome: model.Cancelled, CopyPending: true, Guards: []model.Guard{{ID: c.guard, Verdict: model.Fail}}}
			responses := []pollResponse{{status: statusAtStep("", 0), history: []model.Record{waits}}, {status: statusAtStep("", 0), history: []model.Record{healedRecord()}}}
			f := progressWatcher{client: &scriptedClient{responses: responses}, out: io.Discard, id: "r1", token: 9}
			if r, err := f.run(t.Context()); err != nil || r.CopyPending != c.ends {
				t.Errorf("%+v: ended with %+v, %v", c, r, err)
			}
		})
	}
}
