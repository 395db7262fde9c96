package rebuild

import (
	"context"
	"time"

	"resilver/healing/clone/bufferpool"
	"resilver/watchdog/sys/asuser"
)

// bufferPoolGrace is how long the donor's buffer pool dump may take beyond the test-start.
const bufferPoolGrace = 3 * time.Second

// fetchBufferPoolDump starts to copy the donor's buffer pool dump into the clone. The transfer runs while a temporary
// mysqld validates the clone. That mysqld neither loads nor writes a dump. The caller must call finish before it moves
// the clone's files.
//
// The dump is only an optimisation, so failures are logged and the rebuild continues.
func (r *Rebuild) fetchBufferPoolDump(ctx context.Context) (finish func()) {
	if r.opts.BufferPoolDump == nil || !r.kind().ChangesServer() {
		return func() {}
	}
	name, err := bufferpool.Filename(r.journal.Paths)
	if err != nil {
		r.log.Warn("the rebuilt server will start with a cold buffer pool", "error", err)
		return func() {}
	}

	clone, donor := r.journal.Staged, r.journal.Record.Donor
	clusterID, token := r.journal.ClusterID, r.journal.Token
	ctx, cancel := context.WithCancel(ctx)
	fetch := func() error {
		conn, err := r.opts.BufferPoolDump(ctx, donor, clusterID, token)
		if err != nil {
			return err
		}
		defer func() { _ = conn.Close() }()
		stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
		defer stop()

		return clone.With(func(dir *asuser.Dir) error { return bufferpool.Receive(conn, dir) })
	}
	fetched := make(chan error, 1)
	go func() { fetched <- fetch() }()

	return func() {
		defer cancel()
		giveUp := time.AfterFunc(bufferPoolGrace, cancel)
		defer giveUp.Stop()

		if err := <-fetched; err != nil {
			r.log.Warn("cannot get the donor's buffer pool dump; the rebuilt server may start with a cold buffer pool", "error", err)
		}
		if err := clone.With(func(dir *asuser.Dir) error { return bufferpool.Rename(dir, name) }); err != nil {
			r.log.Warn("the rebuilt server will start with a cold buffer pool", "error", err)
		}
	}
}
