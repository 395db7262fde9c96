package watchdog

import (
	"context"
	"fmt"
	"sync"
	"time"

	"resilver/config"
)

// closeLooks in a row must find a former primary before it is closed, and closeLimit is how
// long one attempt may take.
const (
	closeLooks = 2
	closeLimit = time.Minute
)

// former is what the loop does about a server that was the primary before another.
type former struct {
	looks  int    // in a row that found it so
	closes bool   // an attempt is under way
	waits  string // why the last attempt did not close it
}

// closeFormer closes this node's server where it was the primary before another and accepts
// writes again. That may have to wait for a transaction or a lock, and so runs beside
// the loop; each look begins it anew where it did not succeed.
func (l *Loop) closeFormer(ctx context.Context, attempts *sync.WaitGroup) {
	progress := l.o.Healer.Progress()
	obs, diag, _ := l.Seen()
	returned := l.station(obs).Closes() != "" && (progress == nil || progress.Drill())
	closes := l.o.Close != nil && l.o.Policy().FormerPrimary == config.FormerClose && !l.o.Policy().Observes()
	l.mu.Lock()
	defer l.mu.Unlock()
	if !returned {
		l.former.looks, l.former.waits = 0, ""
		return
	}
	l.former.looks++
	if !closes && l.former.looks == closeLooks {
		l.o.Logger.Warn("a former primary accepts writes", "detail", diag.Detail, "way_out", diag.WayOut)
	}
	if !closes || l.former.closes || l.former.looks < closeLooks {
		return
	}
	l.former.closes = true
	attempts.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, closeLimit)
		defer cancel()
		err := l.closeNow(ctx)
		l.mu.Lock()
		defer l.mu.Unlock()
		l.former.closes, l.former.waits = false, ""
		if err != nil {
			l.former.waits = err.Error()
			l.o.Logger.Warn("a former primary accepts writes, and is not closed yet", "error", err)
		}
	})
}

// former is the diagnosis of a server that is to be closed beside the primary.
func (d Diagnosis) former(s Station, flavor string, p Policy) Diagnosis {
	if s.Closes() == "" {
		return d
	}
	d.Reason, d.Plain = ReasonFormerPrimary, s.words()
	switch d.WayOut = fmt.Sprintf("`%s` closes it", closing(flavor)); {
	case p.FormerPrimary != config.FormerClose:
		d.WayOut += "; `policy.former_primary: close` does that by itself"
	case !p.Observes():
		d.Plain += "; it is being closed to writers"
	}
	d.Detail = d.Plain
	return d
}

// closing is the statement that closes a server to writers.
func closing(flavor string) string {
	if flavor == mariadb {
		return "SET GLOBAL read_only=ON"
	}
	return "SET GLOBAL super_read_only=ON"
}

// closeNow looks once more, once this node's copy of the record is surely that of the
// majority: one that was just started may still hold an older primary for the present one.
func (l *Loop) closeNow(ctx context.Context) error {
	if err := l.o.Leases.Confirm(ctx); err != nil {
		return fmt.Errorf("ask the group who the primary is: %w", err)
	}
	obs := l.o.Prober.Observe(ctx)
	primary := l.station(obs).Closes()
	if primary == "" {
		return nil
	}
	if err := l.o.Close(ctx, obs.Opened); err != nil {
		return err
	}
	l.mu.Lock()
	l.promotion = promotion{closed: true, below: obs.Attached} // it may be promoted again before the next look
	l.mu.Unlock()
	l.o.Logger.Warn("closed a former primary that accepted writes again", "primary", primary)
	return nil
}

// station is where this node's server stands between the roles.
func (l *Loop) station(obs Observation) Station {
	group := l.o.Leases.State()
	l.mu.Lock()
	past := l.past(group, time.Now())
	l.mu.Unlock()
	return StationOf(l.o.Cluster.View(), group, obs, past, l.o.Policy().Fresh)
}

func (l *Loop) past(group LeaseState, now time.Time) Past {
	return Past{Overtaken: l.promotion.overtaken(group), Lasted: now.Sub(l.memory.Fault.Time)}
}

// waits adds why a former primary is not closed yet.
func (d Diagnosis) waits(why string) Diagnosis {
	if d.Reason == ReasonFormerPrimary && why != "" {
		d.Plain += "; that has to wait"
		d.Detail = cut(d.Plain + ": " + why)
	}
	return d
}
