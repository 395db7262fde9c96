// Package bufferpool transfers a donor's buffer pool dump to a clone, so that the rebuilt server starts by loading the
// pages that the donor uses. A dump lists tablespace ids and page numbers, so only the donor's fits the clone.
//
// No clone method brings a current one. CLONE and xtrabackup copy the file that the donor wrote at its last shutdown,
// and mariadb-backup usually copies none.
//
// The stream is the file's size, as 8 bytes in network order, and then the file. Neither side holds it in memory. The
// package may import only healing/node, watchdog and config packages.
package bufferpool

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"time"

	"resilver/healing/node/service"
	"resilver/watchdog/mysql"
	"resilver/watchdog/sys/asuser"
	"resilver/watchdog/sys/retry"
)

const (
	// incompleteSuffix marks a dump that is being written, by mysqld or by Receive.
	incompleteSuffix = ".incomplete"
	// dumpStallTimeout is how long a dump may go without growing. mysqld lists all pages before it writes the first.
	dumpStallTimeout = 20 * time.Second
	dumpPollInterval = 20 * time.Millisecond
	// maxSize is far above the 1 GB that all pages of a 1 TB pool take.
	maxSize = 16 << 30
)

// Filename returns the file name of a server's buffer pool dump, given the server's variables. The name is relative to
// innodb_data_home_dir. Filename fails if the name leads to another directory, because a rebuild does not manage that
// directory.
func Filename(variables map[string]string) (string, error) {
	name := filepath.Clean(cmp.Or(variables[mysql.BufferPoolFilename], mysql.DefaultBufferPoolFilename))
	if !filepath.IsLocal(name) || name != filepath.Base(name) || name == "." {
		return "", fmt.Errorf("%s is %s, which is not a plain file name", mysql.BufferPoolFilename, name)
	}
	return name, nil
}

// Open makes a running server dump its buffer pool, and opens the dump file. It opens the previous dump instead in
// three cases: the server is configured not to dump, it is still loading its pool, or the new dump fails. The previous
// dump is still valid for the server's data files.
func Open(ctx context.Context, server *mysql.Server, log *slog.Logger) (*os.File, error) {
	variables, err := server.Variables(ctx, "datadir", "innodb_data_home_dir", mysql.BufferPoolFilename, mysql.BufferPoolDumpAtShutdown)
	if err != nil {
		return nil, err
	}
	name, err := Filename(variables)
	if err != nil {
		return nil, err
	}
	home, err := filepath.EvalSymlinks(service.DataHomeDir(variables["datadir"], variables))
	if err != nil {
		return nil, err
	}
	dir, err := asuser.Open(home)
	if err != nil {
		return nil, err
	}
	defer dir.Close()

	if err := checkReplaceable(dir, name); err != nil {
		return nil, err
	}

	// An operator who has turned dumps off may maintain the file. While the pool is being loaded, the file
	// lists more pages than the pool holds.
	if variables[mysql.BufferPoolDumpAtShutdown] == "ON" && !server.Observe(ctx).LoadingBufferPool {
		if err := dump(ctx, server, dir, name); err != nil {
			log.Warn("cannot dump the buffer pool; sending the previous dump if there is one", "error", err)
		}
	}
	return dir.Open(name)
}

// dump has the server dump its buffer pool, and waits until the file has been replaced. The server reports progress
// only as text, so dump watches the files.
func dump(ctx context.Context, server *mysql.Server, dir *asuser.Dir, name string) error {
	previous, _ := dir.Stat(name) // zero if there is none
	if err := server.StartBufferPoolDump(ctx); err != nil {
		return err
	}

	var written int64
	grewAt := time.Now()
	for time.Since(grewAt) < dumpStallTimeout {
		if current, err := dir.Stat(name); err == nil && (current.Ino != previous.Ino || current.Mtim != previous.Mtim) {
			return nil
		}
		if partial, err := dir.Stat(name + incompleteSuffix); err == nil && partial.Size != written {
			written, grewAt = partial.Size, time.Now()
		}
		if err := retry.Wait(ctx, dumpPollInterval); err != nil {
			return err
		}
	}
	return fmt.Errorf("mysqld wrote nothing for %s; see Innodb_buffer_pool_dump_status", dumpStallTimeout)
}

// Send writes a buffer pool dump file to stream, preceded by its size. [Receive] reads that format.
func Send(stream io.Writer, file *os.File) error {
	info, err := file.Stat()
	if err != nil {
		return err
	}
	if err := binary.Write(stream, binary.BigEndian, info.Size()); err != nil {
		return err
	}
	_, err = io.CopyN(stream, file, info.Size())
	return err
}

// Receive reads the donor's buffer pool dump from stream, and stores it in the clone's directory under the default file
// name. If that fails, the dump that came with the clone stays.
func Receive(stream io.Reader, clone *asuser.Dir) error {
	const name = mysql.DefaultBufferPoolFilename
	const partial = name + incompleteSuffix

	var size int64
	if err := binary.Read(stream, binary.BigEndian, &size); err != nil {
		return fmt.Errorf("the donor sent no dump (its sidecar logs why): %w", err)
	}
	if size < 0 || size > maxSize {
		return fmt.Errorf("the donor announced a dump of %d bytes", size)
	}

	if err := clone.Remove(partial); err != nil {
		return err
	}
	file, err := clone.Create(partial, 0o640)
	if err != nil {
		return err
	}
	_, err = io.CopyN(file, stream, size)
	err = errors.Join(err, file.Close())
	if err == nil {
		err = replace(clone, partial, name)
	}
	return errors.Join(err, clone.Remove(partial))
}

// Rename renames the buffer pool dump in a clone from the default file name to name, under which the rebuilt server
// looks for it. It does nothing if the clone has no dump.
func Rename(clone *asuser.Dir, name string) error {
	_, err := clone.Stat(mysql.DefaultBufferPoolFilename)
	if name == mysql.DefaultBufferPoolFilename || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return replace(clone, mysql.DefaultBufferPoolFilename, name)
}

// replace renames a file in dir, and overwrites an existing buffer pool dump of the new name. It fails if any other
// kind of file has that name.
func replace(dir *asuser.Dir, from, to string) error {
	if err := checkReplaceable(dir, to); err != nil {
		return err
	}
	if err := dir.Remove(to); err != nil {
		return err
	}
	return dir.Rename(from, dir, to)
}

// firstLine matches the start of a dump: a tablespace id and a page number.
var firstLine = regexp.MustCompile(`^\d+,\d+\n`)

// checkReplaceable returns an error if the named file exists and holds something other than a buffer pool dump. The
// name comes from innodb_buffer_pool_filename, which SET GLOBAL can also set to the name of a data file.
func checkReplaceable(dir *asuser.Dir, name string) error {
	file, err := dir.Open(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }()

	var head bytes.Buffer
	if _, err := head.ReadFrom(io.LimitReader(file, 64)); err != nil {
		return err
	}
	if head.Len() > 0 && !firstLine.Match(head.Bytes()) {
		return fmt.Errorf("%s is not a buffer pool dump", dir.Join(name))
	}
	return nil
}
