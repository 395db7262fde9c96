package watchdog

import (
	"context"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

const (
	// lookAheadInterval separates the checks of a node on which nothing changes. Each queries the other nodes, and
	// writes to the store.
	lookAheadInterval = time.Hour
	// confirmDelay separates the two checks that must find an obstacle, so that a passing error is never reported.
	confirmDelay = 15 * time.Second
	// obstacleInterval is how soon the status shows that an obstacle has been removed.
	obstacleInterval = time.Minute
	// storeObstacle is the ID of an unusable store.
	storeObstacle = "store"
)

// lookAhead is the state of a node's checks of whether it could take the next backup.
type lookAhead struct {
	subject   lookAheadSubject
	notBefore time.Time
	backoff   time.Duration // after a check that was inconclusive
	suspected string        // the ID of the obstacle that the last check found
}

// lookAheadSubject is what makes an earlier check outdated when it changes.
type lookAheadSubject struct {
	config    any
	primary   string
	members   int
	pauses    int
	due       int64
	lastEnded int64 // of this node's operations
}

// checkAhead returns what would keep this node from taking the backup that is due at entry.Due. It returns the published
// obstacle unless it is time for a check, and that finds a change.
func (b *BackupScheduler) checkAhead(ctx context.Context, cluster model.ConsensusState, entry model.BackupSchedule, now time.Time) model.BackupObstacle {
	published, ahead := entry.Obstacle, &b.ahead
	if b.isBusy(cluster) {
		return published
	}
	if subject := b.subjectOf(cluster, entry); subject != ahead.subject {
		*ahead = lookAhead{subject: subject}
	}
	if now.Before(ahead.notBefore) {
		return published
	}

	decision, _ := b.Evaluate(ctx, policy.RebuildRequest{
		Kind: state.KindBackup, Manual: true, Listings: policy.ListingsRecent, PlannedFor: entry.Due.Time,
	})
	found, open := policy.BackupObstacle(decision)
	if found.ID == "" && slices.ContainsFunc(open, func(g model.Guard) bool { return g.ID == published.ID }) {
		found = published // its check has not passed, so it is not known to be gone
	}
	if found.ID == "" {
		if err := b.CheckStore(ctx); err != nil {
			found = model.BackupObstacle{ID: storeObstacle, Reason: err.Error()}
		}
	}

	confirmed := found.ID == ahead.suspected || found.ID == published.ID
	ahead.suspected = found.ID
	switch {
	case found.ID == "" && len(open) == 0:
		ahead.notBefore, ahead.backoff = now.Add(lookAheadInterval), 0
	case found.ID == "":
		ahead.backoff = min(max(confirmDelay, 2*ahead.backoff), lookAheadInterval)
		ahead.notBefore = now.Add(ahead.backoff)
	case !confirmed:
		ahead.notBefore = now.Add(confirmDelay)
		return published
	default:
		ahead.notBefore = now.Add(obstacleInterval)
	}

	// The reason has sizes and ages, whose changes are not worth a write to Raft every minute.
	if found.ID == published.ID && found.Fix == published.Fix && now.Sub(b.obstaclePublished) < lookAheadInterval {
		return published
	}
	b.obstaclePublished = now
	return found
}

// isBusy reports whether an operation on this node is using disk space and memory that it will release.
func (b *BackupScheduler) isBusy(cluster model.ConsensusState) bool {
	return cluster.Lease != nil && cluster.Lease.Holder == b.Node || b.View().Nodes[b.Node].Progress != nil
}

func (b *BackupScheduler) subjectOf(cluster model.ConsensusState, entry model.BackupSchedule) lookAheadSubject {
	subject := lookAheadSubject{config: b.Config(), members: len(cluster.Members), pauses: len(cluster.Pauses), due: entry.Due.Unix()}
	if cluster.Primary != nil {
		subject.primary = cluster.Primary.Node
	}
	for _, r := range cluster.History {
		if r.Node == b.Node {
			subject.lastEnded = max(subject.lastEnded, r.Ended.UnixMilli())
		}
	}
	return subject
}
