//go:build simulation

package simulation

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"resilver/config"
	"resilver/healing/backup"
	"resilver/watchdog/mysql/mysqlsim/binlogfile"
)

// This file checks invariant 21 at the end of a run, when the clients have stopped.

// checkArchive waits for the archive's next segments, and compares its newest timeline with what clients have written.
func (c *Cluster) checkArchive() {
	const timeout = 12 * time.Minute // the status calls it stuck after ten
	c.Await("the binary log archive is complete", timeout, func() (reason string) {
		time.Sleep(2 * time.Second) // reading the store is slow
		c.readStore(func(ctx context.Context, timelines []*backup.Timeline) { reason = c.whyArchiveIsWrong(ctx, timelines) })
		return reason
	})
}

// readStore calls use with the timelines of the archive, oldest first, in a process of the primary's host.
func (c *Cluster) readStore(use func(context.Context, []*backup.Timeline)) {
	c.Primary().Spawn([]string{"read-store"}, func(ctx context.Context) int {
		repository, err := backup.Open(config.Backup{Store: c.storeDir()})
		if c.must(err); err == nil {
			timelines, err := repository.Timelines(ctx)
			c.must(err)
			use(ctx, timelines)
		}
		return 0
	}).Wait()
}

func (c *Cluster) whyArchiveIsWrong(ctx context.Context, timelines []*backup.Timeline) string {
	if len(timelines) == 0 {
		return "it has no timeline"
	}
	var rows []int64
	for _, timeline := range timelines {
		var err error
		if rows, err = readTimeline(ctx, timeline); err != nil {
			return fmt.Sprintf("timeline %d is damaged: %v", timeline.Number, err)
		}
	}

	primary := c.Primary().server
	for _, id := range rows {
		if !primary.HasRow(id) && !slices.Contains(c.data.deletedRows, id) {
			return fmt.Sprintf("its newest timeline has row %d, which the primary lacks", id)
		}
	}

	// A primary begins at most one timeline an hour for missing transactions. Meanwhile the status must call the archive stuck.
	if status := c.Primary().status; timelines[len(timelines)-1].IsGap && status != nil && status.BinlogArchive != nil && status.BinlogArchive.Stuck {
		return ""
	}

	// Concurrent writes may be acknowledged in another order than they were committed.
	first := slices.IndexFunc(c.clients.writes, func(w write) bool { return slices.Contains(rows, w.id) })
	if first < 0 {
		return whyNotIdle(timelines[len(timelines)-1], c.clients.writes)
	}
	for _, w := range c.clients.writes[first:] {
		if w.at.Sub(c.clients.writes[first].at) > time.Second && primary.HasRow(w.id) && !slices.Contains(rows, w.id) {
			return fmt.Sprintf("its newest timeline lacks row %d", w.id)
		}
	}
	return ""
}

// whyNotIdle returns "" if a timeline may have no rows, because it began after the last write.
func whyNotIdle(timeline *backup.Timeline, writes []write) string {
	if len(writes) > 0 && writes[len(writes)-1].at.After(timeline.Started.Add(5*time.Second)) {
		return "its newest timeline has no rows"
	}
	return ""
}

// readTimeline returns the rows that a timeline writes. It fails unless each segment begins where the last one ended.
func readTimeline(ctx context.Context, timeline *backup.Timeline) (rows []int64, err error) {
	end := timeline.Start
	for number := 1; number <= timeline.Last.Number; number++ {
		segment, err := timeline.Segment(ctx, number)
		if err != nil {
			return nil, err
		}
		if segment.Before.String() != end.String() {
			return nil, fmt.Errorf("segment %d begins at %s instead of %s", number, segment.Before, end)
		}
		if end = segment.After; segment.Transactions == 0 {
			continue
		}

		err = timeline.Read(ctx, segment, func(r io.Reader) error {
			content, err := io.ReadAll(r)
			if err != nil {
				return err
			}
			log, err := binlogfile.Decode(content)
			rows = append(rows, writtenRows(log)...)
			return err
		})
		if err != nil {
			return nil, fmt.Errorf("segment %d: %w", number, err)
		}
	}
	return rows, timeline.Damage
}
