package cli

import (
	"io"
	"sync"
	"time"

	"resilver/watchdog/state"
)

// progressLine shows how far a long step is, on stderr. It redraws one line on a terminal, and prints a line now and then
// otherwise.
type progressLine struct {
	out   io.Writer
	width int // of the terminal, or 0

	mu             sync.Mutex
	started, shown time.Time
	drawn, ended   bool
}

func (a *app) newProgressLine() *progressLine {
	return &progressLine{out: a.Stderr, width: terminalWidth(a.Stderr), started: time.Now(), shown: time.Now()}
}

// show shows a line, unless it has just shown another. The last line is always shown, and ends the step.
func (p *progressLine) show(line string, isLast bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	interval := 5 * time.Second
	if p.width > 0 {
		interval = 200 * time.Millisecond
	}
	if p.ended || !isLast && time.Since(p.shown) < interval {
		return
	}
	p.shown, p.ended = time.Now(), isLast

	if p.width > 0 {
		redrawLine(p.out, line[:min(len(line), p.width-1)])
		p.drawn = !isLast
	}
	switch {
	case p.width == 0:
		safeFprintf(p.out, "%s\n", line)
	case isLast:
		safeFprintf(p.out, "\n")
	}
}

// showBytes shows a bar with the rate and the remaining time.
func (p *progressLine) showBytes(done, total int64) {
	if done <= 0 {
		return
	}
	progress := state.Progress{Bytes: done, BytesTotal: total, Rate: float64(done) / time.Since(p.started).Seconds()}
	if done < total {
		progress.ETASeconds = new(float64(total-done) / progress.Rate)
	}
	line := progressBarText(progress)
	if p.width > 0 && len(line) >= p.width {
		progress.Rate = 0 // makes room for the remaining time
		line = progressBarText(progress)
	}
	p.show(line, done >= total)
}

// erase clears the terminal's line, so that other output can take its place.
func (p *progressLine) erase() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.drawn {
		redrawLine(p.out, "")
	}
	p.drawn = false
}

// end finishes the terminal's line. Later updates are ignored; a read that has hung may still cause one.
func (p *progressLine) end() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.drawn {
		safeFprintf(p.out, "\n")
	}
	p.drawn, p.ended = false, true
}
