package accounts

import "time"

// backoff is an exponential backoff between attempts. The zero value allows an attempt immediately.
type backoff struct {
	delay   time.Duration
	until   time.Time
	lastErr error // the result of the last attempt
}

// hasElapsed reports whether the next attempt is allowed.
func (b *backoff) hasElapsed() bool { return !time.Now().Before(b.until) }

// recordAttempt stores the result of an attempt, and doubles the delay within the given limits.
func (b *backoff) recordAttempt(minDelay, maxDelay time.Duration, err error) {
	b.delay = min(max(2*b.delay, minDelay), maxDelay)
	b.until = time.Now().Add(b.delay)
	b.lastErr = err
}
