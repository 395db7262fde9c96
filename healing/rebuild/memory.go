package rebuild

import (
	"context"
	"strconv"

	"resilver/config/size"
	"resilver/healing/node/sandbox"
	"resilver/healing/node/service"
)

// spareMemory returns how many bytes of memory the clone's crash recovery may use beside the live server, or 0 if that
// is unknown.
func (r *Rebuild) spareMemory() int64 {
	const poolSize = "innodb_buffer_pool_size"

	ctx, cancel := context.WithTimeout(r.processCtx, observeTimeout)
	defer cancel()

	live := sandbox.LiveMemory{PID: service.LockHolder(service.DataHomeDir(r.journal.Live.Path, r.journal.Paths))}
	if variables, err := r.opts.Server.Variables(ctx, poolSize); err == nil { // the live server may be down
		live.BufferPool, _ = strconv.ParseInt(variables[poolSize], 10, 64)
	}

	spare, err := sandbox.SpareMemory(live)
	if err != nil {
		r.log.Warn("recovering the clone with the minimum of memory", "error", err)
		return 0
	}
	r.log.Info("memory available for recovering the clone", "spare", size.Text(spare), "live_buffer_pool", size.Text(live.BufferPool))
	return spare
}
