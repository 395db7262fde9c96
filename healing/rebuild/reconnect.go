package rebuild

import (
	"context"
	"time"

	"resilver/watchdog/state"
)

// link is the way from the new server to its source, while that is verified.
type link struct {
	looked time.Time
	cut    bool
	anew   time.Time     // when its receiver was last had connect anew, or began to
	pace   time.Duration // until that is done again
}

// A receiver that does not get through is started again at first after anewPace, then
// after twice as long each time: its own retries are a minute apart, and end, but a
// login may be slow, as where the primary looks up names in vain.
const (
	anewPace    = 10 * time.Second
	anewPaceMax = 80 * time.Second
)

func newLink(cut bool) *link {
	return &link{looked: time.Now(), cut: cut, anew: time.Now(), pace: anewPace}
}

// cutOff says that the primary is out of reach. Once it is back, the receiver is had
// connect anew: it may have given up, or hang in a connection that is dead.
func (r *Rebuild) cutOff(ctx context.Context, l *link, obs state.Observation) bool {
	if time.Since(l.looked) < lookPace {
		return l.cut
	}
	l.looked = time.Now()
	_, err := r.findPrimary(ctx)
	if err != nil {
		l.cut = true
		r.waitFor("the primary: "+err.Error(), "")
		return true
	}
	if l.cut || state.Disconnected(obs) && time.Since(l.anew) >= l.pace {
		l.anew, l.pace = time.Now(), min(2*l.pace, anewPaceMax)
		r.log.Info("the receiver connects anew")
		if err := r.o.Server.Reconnect(ctx); err != nil {
			r.log.Warn("the receiver does not connect anew", "error", err)
		}
	}
	l.cut = false
	r.waitFor("", "")
	return false
}
