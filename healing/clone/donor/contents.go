package donor

import (
	"context"
	"sync"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

const (
	// contentsRefreshInterval is the time between queries of the server's contents if no caller requests them.
	contentsRefreshInterval = 5 * time.Minute
	// contentsRetryInterval applies instead after a query has failed.
	contentsRetryInterval = 5 * time.Second
	// contentsMinRefreshInterval is how old a valid result must be before a request triggers a refresh.
	contentsMinRefreshInterval = 5 * time.Second
	// contentsWaitTimeout is how long a request waits if there is no valid result.
	contentsWaitTimeout = 2 * time.Second
	// contentsIdleFactor limits the load: a request triggers a refresh only after this multiple of the last query's
	// duration.
	contentsIdleFactor = 20
)

// ContentsCache holds the latest [model.Contents] of the local server. The queries are slow with large schemas, so they
// run in the background, and requests get the last result.
type ContentsCache struct {
	server          *mysql.Server
	refreshRequests chan struct{}

	mu            sync.Mutex
	last          model.Contents
	obstacles     []state.CloneObstacle
	queriedAt     time.Time
	queryDuration time.Duration
}

// NewContentsCache returns a cache that is empty until Run has queried the server.
func NewContentsCache(server *mysql.Server) *ContentsCache {
	return &ContentsCache{server: server, refreshRequests: make(chan struct{}, 1), last: model.Contents{Err: "not queried yet"}}
}

// Latest returns the cached description of the server's data, without waiting. If the description is old, it also
// requests a background refresh for the benefit of later calls.
func (c *ContentsCache) Latest() model.Contents {
	c.mu.Lock()
	defer c.mu.Unlock()

	minInterval := contentsIdleFactor * c.queryDuration
	if c.last.Err == "" {
		minInterval = max(minInterval, contentsMinRefreshInterval)
	}
	if time.Since(c.queriedAt) > minInterval {
		c.requestRefresh()
	}
	return c.last
}

// AwaitLatest returns the cached description of the server's data. If the cache has no valid description, it first
// waits up to contentsWaitTimeout for one. That wait lets a server that has just started be chosen as the donor of a
// clone.
func (c *ContentsCache) AwaitLatest(ctx context.Context) (last model.Contents) {
	_ = retry.Until(ctx, contentsWaitTimeout, contentsWaitTimeout/20, func() (bool, error) {
		last = c.Latest()
		return last.Err == "", nil
	})
	return last
}

// Invalidate discards the cached description of the server's data after a rebuild, and requests a background refresh at
// once. It does not leave the refresh to the next reader of the cache. With many tables, the query takes longer than a
// reader waits.
func (c *ContentsCache) Invalidate() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last = model.Contents{Err: "not queried yet"}
	c.obstacles = nil
	c.queriedAt = time.Time{}
	c.requestRefresh()
}

// FindObstacles looks for entries of the datadir that prevent clones, and caches the result, so that status agrees with
// doctor. It ignores an error: a donor repeats the survey before each backup, and reports one then.
func (c *ContentsCache) FindObstacles(ctx context.Context) []state.CloneObstacle {
	survey, _ := c.server.SurveyDatadir(ctx)

	c.mu.Lock()
	defer c.mu.Unlock()
	c.obstacles = survey.Obstacles
	return c.obstacles
}

// CloneObstacles returns the entries of the datadir that prevented clones at the last query. It requests no refresh.
func (c *ContentsCache) CloneObstacles() []state.CloneObstacle {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.obstacles
}

func (c *ContentsCache) requestRefresh() {
	select {
	case c.refreshRequests <- struct{}{}:
	default:
	}
}

// Run keeps the cached description of the server's data (its size, and the tables that affect cloning) up to date. It
// queries the server periodically and on request, until ctx is cancelled.
func (c *ContentsCache) Run(ctx context.Context) error {
	for {
		startedAt := time.Now()
		contents := queryContents(ctx, c.server)
		c.FindObstacles(ctx)
		interval := contentsRefreshInterval
		if contents.Err != "" {
			interval = contentsRetryInterval
		}

		c.mu.Lock()
		c.last = contents
		c.queriedAt = time.Now()
		c.queryDuration = time.Since(startedAt)
		select {
		case <-c.refreshRequests: // discard a request that arrived during the query
		default:
		}
		c.mu.Unlock()

		select {
		case <-ctx.Done():
			return nil
		case <-c.refreshRequests:
		case <-time.After(interval):
		}
	}
}

// queryContents reads the size of the server's data, and the tables and tablespaces that affect cloning. If a query
// fails, it returns what it has read so far, with Err set.
func queryContents(ctx context.Context, server *mysql.Server) model.Contents {
	found, err := server.Contents(ctx)
	contents := model.Contents{
		Encrypted:           found.Encrypted,
		ExternalTablespaces: found.ExternalTablespaces,
		Engines:             found.UnclonableTables,
		MemoryTables:        []model.TableName{},
	}
	if err != nil {
		contents.Err = err.Error()
		return contents
	}

	contents.Bytes, err = server.DataBytes(ctx)
	if err != nil {
		contents.Err = err.Error()
		return contents
	}

	if len(found.UnclonableTables) > 0 { // any MEMORY tables would be among these non-InnoDB tables
		contents.MemoryTables, err = server.MemoryTables(ctx)
		if err != nil {
			contents.Err = err.Error()
		}
	}
	return contents
}
