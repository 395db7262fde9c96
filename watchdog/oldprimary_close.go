package watchdog

import (
	"context"
	"fmt"
	"sync"
	"time"

	"resilver/config"
	"resilver/watchdog/state"
)

// closeLooks in a row must find a former primary before it is closed, and closeLimit is how
// long one attempt may take.
const (
	closeLooks = 2
	closeLimit = time.Minute
)

// formerPrimaryState is what the loop does about a server that was the primary before another.
type formerPrimaryState struct {
	looks  int    // in a row that found it so
	closes bool   // an attempt is under way
	waits  string // why the last attempt did not close it
}

// closeFormer closes this node's server where it was the primary before another and accepts
// writes again. That may have to wait for a transaction or a lock, and so runs beside
// the loop; each look begins it anew where it did not succeed.
func (l *Loop) closeFormer(ctx context.Context, attempts *sync.WaitGroup) {
	progress := l.o.Healer.Progress()
	returned := l.State().Is(state.NeedsReadOnly) && (progress == nil || progress.IsDrill())
	closes := l.o.SetReadOnly != nil && l.o.Policy().FormerPrimary == config.FormerPrimaryReadOnly && !l.o.Policy().ObserveOnly()
	l.mu.Lock()
	defer l.mu.Unlock()
	if !returned {
		l.former.looks, l.former.waits = 0, ""
		return
	}
	l.former.looks++
	if !closes && l.former.looks == closeLooks {
		said := l.state.DescribeNode(l.o.Node)
		l.o.Logger.Warn("former primary is writable", "detail", said.Detail, "way_out", said.Hint)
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
			l.o.Logger.Warn("former primary is writable and could not be set read-only yet", "error", err)
		}
	})
}

// closeNow looks once more, once this node's copy of the record is surely that of the
// majority: one that was just started may still hold an older primary for the present one.
func (l *Loop) closeNow(ctx context.Context) error {
	if err := l.o.Leases.ReadBarrier(ctx); err != nil {
		return fmt.Errorf("confirm the primary with the cluster: %w", err)
	}
	obs, s := l.lookAgain(ctx)
	primary := s.Find(state.NeedsReadOnly).Node
	if primary == "" {
		return nil
	}
	if err := l.o.SetReadOnly(ctx, obs.MadeWritable); err != nil {
		return err
	}
	l.mu.Lock()
	l.memory.RecordReadOnly(obs)
	l.mu.Unlock()
	l.o.Logger.Warn("set the former primary read-only after it became writable again", "primary", primary)
	return nil
}
