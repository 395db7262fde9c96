package bench

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// action is something that is done on a lab.
type action = func(context.Context) error

// measurement is one thing that a round measures, on one lab.
type measurement struct {
	testbed *testbed
	name    string
	run     action
}

// runRounds measures everything as often as was asked for, each round beginning
// with another.
func (b *bench) runRounds(ctx context.Context, what string, list ...measurement) error {
	for round := range b.Rounds {
		b.logf("%s, round %d of %d", what, round+1, b.Rounds)
		if err := b.runOnce(ctx, rotated(list, round)...); err != nil {
			return err
		}
	}
	return nil
}

// runOnce measures one thing after the other, each when its lab has settled.
func (b *bench) runOnce(ctx context.Context, list ...measurement) error {
	for _, m := range list {
		b.logf("  %s", m.name)
		if err := runInOrder(ctx, m.testbed.waitUntilSettled, m.run); err != nil {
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

// runInOrder does one thing after the other, until one fails.
func runInOrder(ctx context.Context, list ...action) error {
	for _, f := range list {
		if err := f(ctx); err != nil {
			return err
		}
	}
	return nil
}

// timeActions is how long these take in turn.
func timeActions(ctx context.Context, list ...action) (time.Duration, error) {
	began := time.Now()
	err := runInOrder(ctx, list...)
	return time.Since(began), err
}

// timedAction does these in turn, and notes how long that took unless one fails.
func (b *bench) timedAction(f Figure, list ...action) action {
	return func(ctx context.Context) error {
		took, err := timeActions(ctx, list...)
		if err == nil {
			b.recordDuration(f, took)
		}
		return err
	}
}

// recordDuration notes a time in the figure's unit.
func (b *bench) recordDuration(f Figure, took time.Duration) {
	if f.Unit == unitMilliseconds {
		b.recordValue(f, float64(took)/float64(time.Millisecond))
		return
	}
	b.recordValue(f, took.Seconds())
}

// recordValue keeps a figure's value and tells it.
func (b *bench) recordValue(f Figure, value float64) {
	b.figures.add(f.Name, value)
	b.logf("    %-58s %s", f.Text, formatQuantity(value, f.Unit))
}

// logf reports progress, with the time since the start.
func (b *bench) logf(format string, args ...any) {
	fmt.Fprintf(b.Out, "%7.1f s  %s\n", time.Since(b.startedAt).Seconds(), fmt.Sprintf(format, args...))
}
