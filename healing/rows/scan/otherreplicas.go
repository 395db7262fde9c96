package scan

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/sys/retry"
)

// otherReplicaAttempts is how often another replica is asked: it may be behind, or ahead.
const otherReplicaAttempts = 8

// rangesPerRequest is how many ranges are read on one node before the other node reads them.
const rangesPerRequest = 200

// compareOtherReplicas finds out which other replicas do not have the primary's rows either that are missing or
// others here, and marks their parts; if that is not known of one, it says why.
func (s *Scanner) compareOtherReplicas(ctx context.Context, primary string, parts []diffRange) (also []string, dark string, err error) {
	var ranges []model.TableRange
	for _, p := range parts {
		if p.wrong() {
			ranges = append(ranges, p.TableRange)
		}
	}
	view := s.opts.Cluster.View()
	for _, name := range slices.Sorted(maps.Keys(view.Nodes)) {
		if name == primary || name == s.opts.Node {
			continue
		}
		left, err := s.rangesDifferingOn(ctx, primary, name, ranges)
		alike := false
		if err == nil && len(left) > 0 { // perhaps only in rows that are its own
			alike, err = s.markSharedDifferences(ctx, primary, name, left, parts)
		}
		switch other := view.StateOf(name, primary, s.opts.MaxReportAge); {
		case ctx.Err() != nil:
			return nil, "", err
		case errors.Is(err, errNoTable): // it says nothing of the rows
		case err != nil:
			dark = fmt.Sprintf("cannot determine whether the rows on %s match the primary: %s", name, err)
		case alike && !other.CaughtUp():
			dark = fmt.Sprintf("the rows on %s also differ from the primary, possibly because of its state: %s", name, other.Cause().Message())
		case alike && other.Lag.Behind > s.opts.Settings().MaxLag: // on purpose, too
			dark = fmt.Sprintf("the rows on %s also differ from the primary, possibly because it is %.0f s behind", name, other.Lag.Behind.Seconds())
		case alike:
			also = append(also, name)
		}
	}
	return also, dark, nil
}

// rangesDifferingOn asks primary and node for the same ranges until they are the same, and returns those
// that are not. One of an older release has sums of its own kind.
func (s *Scanner) rangesDifferingOn(ctx context.Context, primary, node string, left []model.TableRange) ([]model.TableRange, error) {
	for try := range otherReplicaAttempts {
		if err := retry.Wait(ctx, time.Duration(try)*200*time.Millisecond); err != nil {
			return nil, err
		}
		var differ []model.TableRange
		for ; len(left) > 0; left = left[min(rangesPerRequest, len(left)):] {
			some := left[:min(rangesPerRequest, len(left))]
			here, err := s.fetchChunks(ctx, node, model.ChecksumRequest{Hash: model.HashCRC}, some)
			if err != nil {
				return nil, err
			}
			there, err := s.fetchChunks(ctx, primary, model.ChecksumRequest{Hash: here[0].Hash, RequirePrimary: true}, some)
			if err != nil {
				return nil, err
			}
			for i := range some {
				if !there[i].Equal(here[i]) {
					differ = append(differ, some[i])
				}
			}
		}
		if left = differ; len(left) == 0 {
			return nil, nil
		}
	}
	return left, nil
}

// markSharedDifferences marks the parts of ranges of whose rows a node lacks some, too. Where they are too
// large to be sent, ranges that differ are taken for that.
func (s *Scanner) markSharedDifferences(ctx context.Context, primary, node string, ranges []model.TableRange, parts []diffRange) (any bool, err error) {
	have, large := map[string]map[string]bool{}, false
	for _, name := range []string{primary, node} {
		chunks, err := s.fetchChunks(ctx, name, model.ChecksumRequest{WithRows: true, Hash: model.HashCRC, RequirePrimary: name == primary}, ranges)
		if large = errors.Is(err, model.ErrChunkTooLarge) || errors.Is(err, model.ErrRowsNotRepairable); large {
			break
		}
		if err != nil {
			return false, err
		}
		have[name] = map[string]bool{}
		for _, c := range chunks {
			for _, row := range c.Data {
				have[name][row.String()] = true
			}
		}
	}
	for i := range parts {
		p := &parts[i]
		same := func(w model.TableRange) bool { return slices.Equal(w.After, p.After) && slices.Equal(w.Upto, p.Upto) }
		lacks := func(r model.Row) bool { return have[primary][r.String()] && !have[node][r.String()] }
		if slices.ContainsFunc(ranges, same) && (large || slices.ContainsFunc(p.rows.Rows, lacks)) {
			p.shared, any = true, true
		}
	}
	return any, nil
}

// errNoTable means that a node does not have the table, as one with replication filters.
var errNoTable = errors.New("the table does not exist")

// fetchChunks are those of ranges at a node, one each.
func (s *Scanner) fetchChunks(ctx context.Context, node string, order model.ChecksumRequest, ranges []model.TableRange) (out []model.Chunk, err error) {
	for i := range ranges {
		ranges[i].SingleChunk = true
	}
	for len(out) < len(ranges) {
		order.Ranges, order.AllowLaterPosition = ranges[len(out):], true
		is, err := s.opts.FetchChecksums(ctx, node, order)
		if err != nil {
			return nil, err
		}
		if is.RangesDone == 0 || is.RangesDone > len(ranges)-len(out) || len(is.Chunks) != is.RangesDone {
			return nil, errNoTable
		}
		out = append(out, is.Chunks...)
	}
	return out, nil
}
