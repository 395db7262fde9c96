package compare

import (
	"context"
	"errors"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"resilver/healing/rows/compare/comparetest"
	"resilver/watchdog/model"
)

func TestUncommittedRowsAreNoDifference(t *testing.T) {
	const (
		uuid   = "3e11fa47-71ca-11e1-9e33-c80aa9429562"
		errant = "4e11fa47-71ca-11e1-9e33-c80aa9429562:1-3"
		never  = 24 * time.Hour
	)
	// The replica has a row that the primary shows only after commitsAfter. committed is the primary's position until
	// then, and logged the one from then on.
	for name, test := range map[string]struct {
		server, committed, logged, onReplica string
		commitsAfter                         time.Duration
		wantDifferences                      int
		wantErr                              error
	}{
		"MySQL commit waits":     {uuid, uuid + ":1-7", uuid + ":1-8", uuid + ":1-8", never, 0, errUncommitted},
		"MariaDB commit waits":   {"server-id:1", "0-1-7", "0-1-8", "0-1-8", never, 0, errUncommitted},
		"MySQL commit is slow":   {uuid, uuid + ":1-7", uuid + ":1-8", uuid + ":1-8", 3 * time.Second, 0, nil},
		"MariaDB commit is slow": {"server-id:1", "0-1-7", "0-1-8", "0-1-8", 3 * time.Second, 0, nil},
		"unlogged row":           {uuid, uuid + ":1-7", uuid + ":1-7", uuid + ":1-7", never, 1, nil},
		"errant row":             {uuid, uuid + ":1-7", uuid + ":1-7", uuid + ":1-7," + errant, never, 1, nil},
		"deleted MariaDB domain": {"server-id:1", "0-1-7", "0-1-7", "0-1-7,5-1-9", never, 1, nil},
		"idle, promoted MariaDB": {"server-id:1", "0-2-9", "0-2-9", "0-1-7,0-2-9", never, 1, nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				table := wholeTable("orders")
				replica := comparetest.Tables{table.TableName: {1: 10, 2: 20}}
				commitsAt := time.Now().Add(test.commitsAfter)

				c := comparisonWith(func(request model.ChecksumRequest) (model.Checksums, error) {
					rows, position := maps.Clone(replica[table.TableName]), test.logged
					if time.Now().Before(commitsAt) {
						delete(rows, 2)
						if test.server == uuid || !request.AllowLaterPosition {
							position = test.committed
						}
					}
					response := comparetest.Tables{table.TableName: rows}.Answer(request, 20, func() bool { return false })
					response.Position = position
					return response, nil
				})
				c.opts.AllowAhead = true
				c.opts.PrimaryServer = test.server
				c.opts.Executed = func(context.Context) (string, error) { return test.onReplica, nil }
				c.opts.SyncTo = func(context.Context, string) error { return nil }
				c.opts.Checksums = func(_ context.Context, chunks []model.Chunk) ([]model.Chunk, error) {
					return replica.Checksums(chunks), nil
				}

				differ, busy, err := c.Recheck(t.Context(), []model.TableRange{table})
				if len(differ) != test.wantDifferences || len(busy) > 0 || !errors.Is(err, test.wantErr) {
					t.Errorf("got %d differences, %d busy ranges and error %v", len(differ), len(busy), err)
				}
			})
		})
	}
}
