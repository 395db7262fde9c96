package rebuild

import (
	"context"
	"errors"
	"fmt"
	"net"

	"resilver/healing/method"
	"resilver/healing/retry"
	"resilver/healing/survey"
	"resilver/healing/transfer"
	"resilver/watchdog"
)

// donorError is a copy that came to nothing by its donor. Nothing is wrong with this node, and
// nothing is charged: the next try takes the next donor.
type donorError struct {
	err    error
	passes bool // by itself, as a restart does
}

func (e *donorError) Error() string { return "the donor is left alone for a while: " + e.err.Error() }

func (e *donorError) Unwrap() error { return e.err }

// opened takes a stream that a donor does not open for one that it does not open now, unless it says
// that this lasts, as where it lacks the tool.
func opened(conn net.Conn, err error) (net.Conn, error) {
	if err == nil || aboutLease(err) || errors.Is(err, watchdog.ErrNoDonor) || errors.Is(err, context.Canceled) {
		return conn, err
	}
	return conn, &donorError{err, true}
}

func aboutLease(err error) bool {
	return errors.Is(err, watchdog.ErrTokenAhead) || errors.Is(err, watchdog.ErrTokenStale) || errors.Is(err, watchdog.ErrNoQuorum)
}

// blame makes a *donorError of what a copy broke by, where the donor is away or has said no.
func (r *Rebuild) blame(ctx context.Context, err error) error {
	if _, is := errors.AsType[*donorError](err); is || aboutLease(err) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, survey.AskDeadline)
	defer cancel()
	there, silent := r.o.Peers.State(ctx, r.j.Record.Donor) // a tool's complaint does not tell
	said, _ := errors.AsType[*transfer.DonorError](err)
	refused, _ := errors.AsType[*method.RefusedError](err)
	_, stalled := errors.AsType[*method.StallError](err)
	_, streamStalled := errors.AsType[*transfer.StallError](err)
	switch obs := &there.Observation; {
	case silent != nil && ctx.Err() == nil:
		return &donorError{fmt.Errorf("%w: %w", silent, err), true}
	case silent == nil && !obs.Reachable:
		return &donorError{fmt.Errorf("its mysqld does not answer: %s: %w", obs.Err, err), true}
	case obs.NoRoomForCopy() != "":
		return &donorError{fmt.Errorf("%s: %w", obs.NoRoomForCopy(), err), true}
	case stalled && r.SoFar().Bytes < firstBytes: // to log in takes some
		return &donorError{fmt.Errorf("it may be locked, as by a backup: %w", err), true}
	case refused != nil && (refused.Passes() || !refused.Here()):
		return &donorError{err, refused.Passes()}
	case stalled, streamStalled, said != nil && !said.Blameless && !method.Overtaken(said.Text):
		return &donorError{err, false}
	}
	return err
}

// deadFor is for how many looks a donor is dead by gossip before it is given up.
const deadFor = 3

// watchDonor gives a donor up that has died, where others still answer: its copy
// would only stall. Where nobody does, this node is cut off, and the connection may
// live on.
func (r *Rebuild) watchDonor(ctx context.Context, giveUp context.CancelCauseFunc) {
	name := r.j.Record.Donor
	for dead := 0; retry.Wait(ctx, lookPace) == nil; {
		if r.o.Cluster.View().Nodes[name].Alive || !r.o.Leases.State().Quorum {
			dead = 0
		} else if dead++; dead >= deadFor {
			giveUp(&donorError{fmt.Errorf("%s does not answer any more", name), true})
			return
		}
	}
}
