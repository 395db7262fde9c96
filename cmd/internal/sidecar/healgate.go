package sidecar

import (
	"cmp"
	"context"
	"sync"
	"time"

	"resilver/config"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// healGateCheckTimeout bounds one examination.
const healGateCheckTimeout = 2 * time.Minute

// healGateRetryInterval is how often a node that waits is examined.
const healGateRetryInterval = time.Minute

// healGate lets a node heal that was told to observe, and is now to heal as all nodes are,
// once its doctor finds nothing that keeps it from that.
type healGate struct {
	sidecar *Sidecar

	mu            sync.Mutex
	passedFor     state.Stamp // when the mode was set under which it has
	failureReason string      // it has not
}

func (s *Sidecar) buildHealGate() error {
	s.healGate = &healGate{sidecar: s, passedFor: loadState[state.Stamp](s, healGateFile)}
	return nil
}

// requestedAt is when all nodes were told to heal, where this one's file says otherwise; zero
// where it needs no such word.
func (f *healGate) requestedAt() state.Stamp {
	keys, _ := f.sidecar.raft.Settings()
	if f.sidecar.settings.localConfig().Policy.Mode != config.ModeObserve || f.sidecar.currentConfig().Policy.Mode != config.ModeHeal {
		return state.Stamp{}
	}
	return keys["policy.mode"].At
}

// waitReason says why this node does not heal yet, empty where it does; and whether that is because
// its first examination has not ended.
func (f *healGate) waitReason() (why string, examining bool) {
	asked := f.requestedAt()
	f.mu.Lock()
	defer f.mu.Unlock()
	if asked.IsZero() || asked.Equal(f.passedFor.Time) {
		return "", false
	}
	return cmp.Or(f.failureReason, "the checks are still running"), f.failureReason == ""
}

// run examines the node while that is wanted.
func (f *healGate) run(ctx context.Context) error {
	for retry.Wait(ctx, time.Second) == nil {
		if why, _ := f.waitReason(); why == "" {
			continue
		}
		if !f.runChecks(ctx, f.requestedAt()) && retry.Wait(ctx, healGateRetryInterval) != nil {
			return nil
		}
	}
	return nil
}

func (f *healGate) runChecks(ctx context.Context, asked state.Stamp) bool {
	within, cancel := context.WithTimeout(ctx, healGateCheckTimeout)
	defer cancel()
	found := (&daemon{f.sidecar}).runDoctor(within, false)
	why := ""
	if err := within.Err(); err != nil {
		why = "the checks did not finish: " + err.Error()
	}
	for _, one := range found.Findings {
		if one.Verdict == model.Fail && why == "" {
			why = one.Text
		}
	}
	if why == "" {
		f.sidecar.saveState(healGateFile, asked)
		f.sidecar.opts.Logger.Info("healing enabled by the cluster-wide policy.mode")
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.failureReason = why; why == "" {
		f.passedFor = asked
	}
	return why == ""
}
