package mysql

import (
	"context"
	"strings"
)

// The variables that control the buffer pool dump. That file lists tablespace ids and page numbers, and no data.
const (
	BufferPoolFilename       = "innodb_buffer_pool_filename"
	BufferPoolDumpAtShutdown = "innodb_buffer_pool_dump_at_shutdown"
)

// DefaultBufferPoolFilename is the default of [BufferPoolFilename]. CLONE uses it whatever the donor's name is.
const DefaultBufferPoolFilename = "ib_buffer_pool"

// StartBufferPoolDump has the server write its buffer pool dump in the background. The server renames the new file over
// the old one when it is complete. On MariaDB the account needs the SUPER privilege.
func (s *Server) StartBufferPoolDump(ctx context.Context) error {
	return s.withSession(ctx, func(ss *session) error {
		return ss.exec(ctx, slowTimeout, "dump the buffer pool", "SET GLOBAL innodb_buffer_pool_dump_now = ON")
	})
}

// isLoadingBufferPool reports whether a server is loading a buffer pool dump. status is Innodb_buffer_pool_load_status,
// and incomplete is MariaDB's Innodb_buffer_pool_load_incomplete.
//
// MySQL offers only the status text, because performance_schema does not track the load by default. On MariaDB, the
// parameter incomplete is not enough by itself. It is still false while the server counts the dump's lines, and stays
// true after an aborted load. The status texts are never translated. An unknown text alone does not count as loading.
func isLoadingBufferPool(status string, incomplete bool) bool {
	if strings.HasPrefix(status, "Loading buffer pool") || strings.HasPrefix(status, "Loaded ") {
		return true
	}

	gaveUp := strings.HasPrefix(status, "Buffer pool(s) load ") || strings.HasPrefix(status, "Error ")
	return incomplete && !gaveUp
}
