package bench

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// action is something that is done on a lab.
type action = func(context.Context) error

// measure is one thing that a round measures, on one lab.
type measure struct {
	on   *site
	name string
	run  action
}

// rounds measures everything as often as was asked for, each round beginning
// with another.
func (b *bench) rounds(ctx context.Context, what string, list ...measure) error {
	for round := range b.Rounds {
		b.say("%s, round %d of %d", what, round+1, b.Rounds)
		if err := b.once(ctx, rotated(list, round)...); err != nil {
			return err
		}
	}
	return nil
}

// once measures one thing after the other, each when its lab has settled.
func (b *bench) once(ctx context.Context, list ...measure) error {
	for _, m := range list {
		b.say("  %s", m.name)
		if err := inTurn(ctx, m.on.settled, m.run); err != nil {
			return fmt.Errorf("%s: %w", m.name, err)
		}
	}
	return nil
}

// rotated is the order of a round: each round begins one further on, so that
// what comes first or last, or after which other, favours none.
func rotated[T any](list []T, round int) []T {
	if len(list) == 0 {
		return nil
	}
	at := round % len(list)
	return append(slices.Clone(list[at:]), list[:at]...)
}

// inTurn does one thing after the other, until one fails.
func inTurn(ctx context.Context, list ...action) error {
	for _, f := range list {
		if err := f(ctx); err != nil {
			return err
		}
	}
	return nil
}

// timed is how long these take in turn.
func timed(ctx context.Context, list ...action) (time.Duration, error) {
	began := time.Now()
	err := inTurn(ctx, list...)
	return time.Since(began), err
}

// timing does these in turn, and notes how long that took unless one fails.
func (b *bench) timing(f Figure, list ...action) action {
	return func(ctx context.Context) error {
		took, err := timed(ctx, list...)
		if err == nil {
			b.noteTime(f, took)
		}
		return err
	}
}

// noteTime notes a time in the figure's unit.
func (b *bench) noteTime(f Figure, took time.Duration) {
	if f.Unit == milliseconds {
		b.note(f, float64(took)/float64(time.Millisecond))
		return
	}
	b.note(f, took.Seconds())
}

// note keeps a figure's value and tells it.
func (b *bench) note(f Figure, value float64) {
	b.figures.add(f.Name, value)
	b.say("    %-58s %s", f.Text, quantity(value, f.Unit))
}

// say reports progress, with the time since the start.
func (b *bench) say(format string, args ...any) {
	fmt.Fprintf(b.Out, "%7.1f s  %s\n", time.Since(b.began).Seconds(), fmt.Sprintf(format, args...))
}
