package accounts

import "time"

// backoff is the time between tries, which doubles with each. The zero one is over.
type backoff struct {
	length time.Duration
	until  time.Time
	why    error // what came of the last try
}

func (p *backoff) over() bool { return !time.Now().Before(p.until) }

func (p *backoff) grow(least, most time.Duration, why error) {
	p.length = min(max(2*p.length, least), most)
	p.until, p.why = time.Now().Add(p.length), why
}
