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

// otherReplicaAttempts is how often another replica is compared with the primary. It may be behind or ahead each time.
const otherReplicaAttempts = 8

// rangesPerRequest is how many ranges are read on one node before the other node reads them.
const rangesPerRequest = 200

// compareOtherReplicas checks whether the rows that are missing or changed on this replica differ from the primary's on
// other replicas too. The result alsoOn names those replicas. For each key range with such rows, it sets
// ranges[i].shared to true. inconclusiveReason is set if a replica could not be checked, or if its lag or its state may
// explain the difference.
func (s *Scanner) compareOtherReplicas(ctx context.Context, primary string, ranges []diffRange) (alsoOn []string, inconclusiveReason string, err error) {
	var toRepair []model.TableRange
	for _, r := range ranges {
		if hasMissingOrChanged(r.rows) {
			toRepair = append(toRepair, r.TableRange)
		}
	}

	view := s.opts.Cluster.View()
	for _, name := range slices.Sorted(maps.Keys(view.Nodes)) {
		if name == primary || name == s.opts.Node {
			continue
		}

		differing, err := s.rangesDifferingOn(ctx, primary, name, toRepair)
		shared := false
		if err == nil && len(differing) > 0 { // the cause may be only that replica's own extra rows
			shared, err = s.markSharedDifferences(ctx, primary, name, differing, ranges)
		}
		if ctx.Err() != nil {
			return nil, "", err
		}
		if errors.Is(err, errNoTable) { // that replica is no evidence either way
			continue
		}

		other := view.StateOf(name, primary, s.opts.MaxReportAge)
		switch {
		case err != nil:
			inconclusiveReason = fmt.Sprintf("cannot determine whether the rows on %s match the primary: %s", name, err)
		case shared && !other.CaughtUp():
			inconclusiveReason = fmt.Sprintf("the rows on %s also differ from the primary, possibly because of its state: %s", name, other.Cause().Message())
		case shared && other.Lag.Behind > s.opts.Settings().MaxLag: // this includes a delayed replica
			inconclusiveReason = fmt.Sprintf("the rows on %s also differ from the primary, possibly because it is %.0f s behind", name, other.Lag.Behind.Seconds())
		case shared:
			alsoOn = append(alsoOn, name)
		}
	}
	return alsoOn, inconclusiveReason, nil
}

// rangesDifferingOn compares ranges between another node and the primary repeatedly, and returns those that never
// matched.
func (s *Scanner) rangesDifferingOn(ctx context.Context, primary, node string, ranges []model.TableRange) ([]model.TableRange, error) {
	for attempt := range otherReplicaAttempts {
		if err := retry.Wait(ctx, time.Duration(attempt)*200*time.Millisecond); err != nil {
			return nil, err
		}

		var differing []model.TableRange
		for batch := range slices.Chunk(ranges, rangesPerRequest) {
			onNode, err := s.fetchChunks(ctx, node, model.ChecksumRequest{Hash: model.HashCRC}, batch)
			if err != nil {
				return nil, err
			}
			onPrimary, err := s.fetchChunks(ctx, primary, model.ChecksumRequest{Hash: model.HashCRC, RequirePrimary: true}, batch)
			if err != nil {
				return nil, err
			}
			for i := range batch {
				if !onPrimary[i].Equal(onNode[i]) {
					differing = append(differing, batch[i])
				}
			}
		}

		if len(differing) == 0 {
			return nil, nil
		}
		ranges = differing
	}
	return ranges, nil
}

// markSharedDifferences finds the key ranges in which another replica, node, has the same problem as this one. That
// means that both replicas lack the primary's version of the same row. For each such range it sets
// localRanges[i].shared to true, and it reports whether there were any. It checks only the ranges in the parameter
// differing, whose checksums differ between node and the primary. If their rows cannot be fetched, it marks all of
// those ranges.
func (s *Scanner) markSharedDifferences(ctx context.Context, primary, node string, differing []model.TableRange, localRanges []diffRange) (bool, error) {
	rowsOn := map[string]map[string]bool{}
	rowsUnavailable := false
	for _, name := range []string{primary, node} {
		request := model.ChecksumRequest{WithRows: true, Hash: model.HashCRC, RequirePrimary: name == primary}
		chunks, err := s.fetchChunks(ctx, name, request, differing)
		if errors.Is(err, model.ErrChunkTooLarge) || errors.Is(err, model.ErrRowsNotRepairable) {
			rowsUnavailable = true
			break
		}
		if err != nil {
			return false, err
		}

		rowsOn[name] = map[string]bool{}
		for _, chunk := range chunks {
			for _, row := range chunk.Data {
				rowsOn[name][row.String()] = true
			}
		}
	}

	nodeLacks := func(row model.Row) bool { return rowsOn[primary][row.String()] && !rowsOn[node][row.String()] }
	anyShared := false
	for i := range localRanges {
		r := &localRanges[i]
		sameKeys := func(other model.TableRange) bool {
			return slices.Equal(other.After, r.After) && slices.Equal(other.Upto, r.Upto)
		}
		if slices.ContainsFunc(differing, sameKeys) && (rowsUnavailable || slices.ContainsFunc(r.rows.Rows, nodeLacks)) {
			r.shared = true
			anyShared = true
		}
	}
	return anyShared, nil
}

// errNoTable means that a node does not have the table, for example because of replication filters.
var errNoTable = errors.New("the table does not exist")

// fetchChunks asks a node for the checksums of the ranges, and also for their rows if request says so. It returns
// exactly one chunk for each range, or errNoTable if the node's response does not have that.
func (s *Scanner) fetchChunks(ctx context.Context, node string, request model.ChecksumRequest, ranges []model.TableRange) ([]model.Chunk, error) {
	for i := range ranges {
		ranges[i].SingleChunk = true
	}
	request.AllowLaterPosition = true

	var chunks []model.Chunk
	for len(chunks) < len(ranges) {
		request.Ranges = ranges[len(chunks):]
		response, err := s.opts.FetchChecksums(ctx, node, request)
		if err != nil {
			return nil, err
		}
		if response.RangesDone == 0 || response.RangesDone > len(request.Ranges) || len(response.Chunks) != response.RangesDone {
			return nil, errNoTable
		}
		chunks = append(chunks, response.Chunks...)
	}
	return chunks, nil
}
