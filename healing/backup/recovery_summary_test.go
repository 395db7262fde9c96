package backup

import (
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	"resilver/config"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/state"
)

func TestPlanAgainKeepsTheConfirmedEnd(t *testing.T) {
	ctx := t.Context()
	r := open(t, config.Backup{Store: t.TempDir()})
	upTo := func(sequence int) gtidset.Set {
		set, err := gtidset.Parse(fmt.Sprint("0-1-", sequence))
		must(t, err)
		return set
	}
	timeline, err := r.StartTimeline(ctx, TimelineInfo{Cluster: "orders", ClusterID: "c1", Number: 1, Started: state.StampOf(time.Now().Add(-time.Hour)), Start: upTo(1)})
	must(t, err)
	grow := func(sequence int) {
		s := Segment{After: upTo(sequence), Until: state.StampOf(time.Now()), Transactions: 1, Commits: []Commits{{Count: 1}}, Bytes: 100}
		must(t, timeline.Append(ctx, s, func(w io.Writer) error {
			_, err := io.WriteString(w, rowlog.Magic)
			return err
		}))
	}
	m := scheduled("b1", time.Minute)
	m.Executed = "0-1-1"
	save(t, r, newDatadir(t, 10), m)
	grow(2)
	grow(3)

	rec, err := r.PlanRecovery(ctx, RecoveryRequest{})
	must(t, err)
	confirmed, err := rec.Summary(ctx, model.RestoreTarget{})
	must(t, err)
	if confirmed.Executed != "0-1-3" || confirmed.Bytes != 200 {
		t.Errorf("summary: %+v", confirmed)
	}

	grow(4)
	rec, err = r.PlanAgain(ctx, "b1", *confirmed)
	must(t, err)
	if rec.Executed.String() != "0-1-3" || rec.Segments() != 2 || !rec.Time.Equal(confirmed.Time.Time) {
		t.Errorf("the plan has moved to %s at %s, with %d segments", rec.Executed, rec.Time, rec.Segments())
	}

	confirmed.Executed = "0-1-2"
	if _, err := r.PlanAgain(ctx, "b1", *confirmed); !errors.Is(err, ErrUnreachable) {
		t.Errorf("another result was not refused: %v", err)
	}
}
