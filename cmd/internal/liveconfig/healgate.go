package liveconfig

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"resilver/config"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/pass"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// healGateCheckTimeout limits one run of the heal gate's checks.
const healGateCheckTimeout = 2 * time.Minute

// healGateRetryInterval is the pause after the heal gate's checks have failed.
const healGateRetryInterval = time.Minute

// HealGate delays healing on a node whose own configuration says policy.mode: observe, after an operator has set the
// mode to heal for the whole cluster. The node starts to heal once none of the checks of `resilver doctor` fails.
type HealGate struct {
	settings  *Settings
	logger    *slog.Logger
	passedFor *statedir.File[state.Stamp] // the time of the cluster-wide setting for which the checks have passed

	mu            sync.Mutex
	failureReason string // why the latest checks failed
}

// NewHealGate returns a HealGate. A pass that an earlier run of the sidecar has saved in files still counts.
func NewHealGate(settings *Settings, files *statedir.Dir, logger *slog.Logger) *HealGate {
	return &HealGate{settings: settings, logger: logger, passedFor: statedir.Open[state.Stamp](files, statedir.HealGateFile)}
}

// requestedAt returns when an operator switched the whole cluster to heal mode (the configuration key policy.mode).
// That time matters only if this node's own configuration file says observe mode. The node must then pass the checks of
// `resilver doctor` before it heals. In all other cases, requestedAt returns the zero time.
func (g *HealGate) requestedAt() state.Stamp {
	clusterWide, _ := g.settings.raft.Settings()
	effective, _ := g.settings.Current()
	if g.settings.Local().Policy.Mode != config.ModeObserve || effective.Policy.Mode != config.ModeHeal {
		return state.Stamp{}
	}
	return clusterWide["policy.mode"].At
}

// WaitReason returns why this node does not heal yet, although an operator has switched the whole cluster to heal mode.
// The node must first pass the checks of `resilver doctor`. The reason is "" if it has passed them or does not need to.
// The second result is true while the node waits for the first run of those checks to finish.
func (g *HealGate) WaitReason() (reason string, checking bool) {
	requestedAt := g.requestedAt()

	g.mu.Lock()
	defer g.mu.Unlock()

	if requestedAt.IsZero() || requestedAt.Equal(g.passedFor.Get().Time) {
		return "", false
	}
	if g.failureReason == "" {
		return "the checks are still running", true
	}
	return g.failureReason, false
}

// Poller returns the poller that runs the checks of `resilver doctor` whenever this node must pass them before it may
// heal, and repeats them after a failure.
func (g *HealGate) Poller(runDoctor func(context.Context) admin.Doctor) pass.Poller {
	var notBefore time.Time
	return func(ctx context.Context, _ *pass.Result) {
		if reason, _ := g.WaitReason(); reason == "" || time.Now().Before(notBefore) {
			return
		}
		if passed := g.runChecks(ctx, runDoctor, g.requestedAt()); !passed {
			notBefore = time.Now().Add(healGateRetryInterval)
		}
	}
}

// runChecks runs the checks of `resilver doctor` once, and reports whether they passed. requestedAt is when an operator
// switched the cluster to heal mode. If the checks pass, runChecks saves that time, which allows this node to heal
// until the mode is set again.
func (g *HealGate) runChecks(ctx context.Context, runDoctor func(context.Context) admin.Doctor, requestedAt state.Stamp) bool {
	ctx, cancel := context.WithTimeout(ctx, healGateCheckTimeout)
	defer cancel()
	result := runDoctor(ctx)

	failure := ""
	if err := ctx.Err(); err != nil {
		failure = "the checks did not finish: " + err.Error()
	}
	for _, finding := range result.Findings {
		if finding.Verdict == model.Fail && failure == "" {
			failure = finding.Text
		}
	}

	passed := failure == ""
	if passed {
		g.passedFor.Set(requestedAt)
		g.logger.Info("healing enabled by the cluster-wide policy.mode")
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	g.failureReason = failure
	return passed
}
