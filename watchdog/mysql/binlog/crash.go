package binlog

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/sys/safefile"
)

// Crashed is when the server was started again after a crash, zero for none: it has not
// closed one of its binary logs since it last wrote a transaction that others have, too. own
// says which they have not, and closed asks the server of a log that it alone can read.
//
// Whose transactions an encrypted log holds is not known. So a crash before such a log may be
// made up for, or not: its time comes with rowlog.ErrEncrypted.
func (l Logs) Crashed(ctx context.Context, own func(gtid string) bool, closed func(ctx context.Context, log string) (bool, error)) (again time.Time, err error) {
	files, err := l.files()
	if err != nil {
		return again, fmt.Errorf("list logs: %w", err)
	}
	var unread error
	for i := len(files) - 2; i >= 0; i-- { // the last one is open
		whole, err := rowlog.ClosedCleanly(files[i])
		if errors.Is(err, rowlog.ErrEncrypted) {
			whole, err = closed(ctx, filepath.Base(files[i]))
		}
		if err != nil {
			return again, err
		}
		if !whole {
			again, err = creationTime(files[i+1])
			return again, cmp.Or(err, unread)
		}
		found, _, err := firstIn(ctx, files[i], func(gtid string) bool { return !own(gtid) }, ownerSampleSize)
		if errors.Is(err, rowlog.ErrEncrypted) {
			unread = err
		} else if err != nil || found.GTID != "" {
			return again, err
		}
	}
	return again, nil
}

// creationTime is the time of a log's first event. Where that is encrypted it is when the file was
// made, and long ago on a file system that does not say.
func creationTime(path string) (time.Time, error) {
	f, err := safefile.Open(path)
	if err != nil {
		return time.Time{}, err
	}
	defer f.Close()
	head := make([]byte, idPrefixSize)
	if _, err := io.ReadFull(f, head); err != nil {
		return time.Time{}, err
	}
	if errors.Is(rowlog.CheckMagic(head[:len(rowlog.Magic)]), rowlog.ErrEncrypted) {
		var file unix.Statx_t
		if unix.Statx(int(f.Fd()), "", unix.AT_EMPTY_PATH, unix.STATX_BTIME, &file) != nil || file.Mask&unix.STATX_BTIME == 0 {
			return time.Unix(0, 0), nil
		}
		return time.Unix(file.Btime.Sec, 0), nil
	}
	return time.Unix(int64(binary.LittleEndian.Uint32(head[4:])), 0), nil
}
