package bench

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// action is one step of a measurement.
type action = func(context.Context) error

// measurement is a named action that records figures. It runs once per round.
type measurement struct {
	testbed *testbed
	name    string
	run     action
}

func (tb *testbed) newMeasurement(name string, run action) measurement {
	return measurement{testbed: tb, name: name, run: run}
}

// runRounds runs all measurements in each round. Every round begins with a different one.
func (b *bench) runRounds(ctx context.Context, title string, measurements ...measurement) error {
	return b.runSomeRounds(ctx, b.Rounds, title, measurements...)
}

// runSomeRounds is like runRounds, with its own number of rounds.
func (b *bench) runSomeRounds(ctx context.Context, rounds int, title string, measurements ...measurement) error {
	for round := range rounds {
		b.logf("%s, round %d of %d", title, round+1, rounds)
		if err := b.runOnce(ctx, rotated(measurements, round)...); err != nil {
			return err
		}
	}
	return nil
}

// runOnce runs the measurements in order. Before each, it waits until that measurement's cluster has settled.
func (b *bench) runOnce(ctx context.Context, measurements ...measurement) error {
	for _, m := range measurements {
		b.logf("  %s", m.name)
		if err := runInOrder(ctx, m.testbed.waitUntilSettled, m.run); err != nil {
			return fmt.Errorf("%s: %w", m.name, err)
		}
	}
	return nil
}

// rotated returns a copy of list that is rotated left by one element per round. That way, no measurement benefits from
// always having the same position.
func rotated[T any](list []T, round int) []T {
	if len(list) == 0 {
		return nil
	}
	first := round % len(list)
	return append(slices.Clone(list[first:]), list[:first]...)
}

// runInOrder runs the actions one after another, and stops at the first error.
func runInOrder(ctx context.Context, actions ...action) error {
	for _, run := range actions {
		if err := run(ctx); err != nil {
			return err
		}
	}
	return nil
}

// timeActions runs the actions in order, and returns their total duration.
func timeActions(ctx context.Context, actions ...action) (time.Duration, error) {
	start := time.Now()
	err := runInOrder(ctx, actions...)
	return time.Since(start), err
}

// timedAction returns an action that runs the given ones in order. If all succeed, it records their total duration.
func (b *bench) timedAction(figure Figure, actions ...action) action {
	return func(ctx context.Context) error {
		elapsed, err := timeActions(ctx, actions...)
		if err != nil {
			return err
		}
		b.recordDuration(figure, elapsed)
		return nil
	}
}

// recordDuration records a duration in the figure's unit, which must be seconds or milliseconds.
func (b *bench) recordDuration(figure Figure, duration time.Duration) {
	if figure.Unit == unitMilliseconds {
		b.recordValue(figure, float64(duration)/float64(time.Millisecond))
		return
	}
	b.recordValue(figure, duration.Seconds())
}

// recordValue adds one round's value to a figure, and logs it.
func (b *bench) recordValue(figure Figure, value float64) {
	b.figures.add(figure.Name, value)
	b.logf("    %-58s %s", figure.Text, formatQuantity(value, figure.Unit))
}

// logf prints a progress message, prefixed with the time since the start of the run.
func (b *bench) logf(format string, args ...any) {
	fmt.Fprintf(b.Out, "%7.1f s  %s\n", time.Since(b.startedAt).Seconds(), fmt.Sprintf(format, args...))
}
