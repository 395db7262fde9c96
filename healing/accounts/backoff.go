package accounts

import "time"

// backoff is the time between tries, which doubles with each. The zero one is over.
type backoff struct {
	delay   time.Duration
	until   time.Time
	lastErr error // what came of the last try
}

func (p *backoff) hasElapsed() bool { return !time.Now().Before(p.until) }

func (p *backoff) recordAttempt(least, most time.Duration, why error) {
	p.delay = min(max(2*p.delay, least), most)
	p.until, p.lastErr = time.Now().Add(p.delay), why
}
