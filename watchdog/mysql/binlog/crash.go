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

// RestartAfterCrash returns the time at which the server last restarted after a crash, or zero if it finds no crash. A
// crash leaves a binary log unclosed. The search goes from the newest log backwards, and ends at a log that begins with
// a transaction that is not errant. isErrant reports whether the other nodes lack the given GTID. The callback
// askServer asks mysqld whether an encrypted log was closed, because only mysqld can decrypt it.
//
// If an encrypted log cannot be read through l.Server, the search cannot tell whether it should end there. If it finds
// a crash before such a log, it returns the time together with rowlog.ErrEncrypted.
func (l Logs) RestartAfterCrash(ctx context.Context, isErrant func(gtid string) bool, askServer func(ctx context.Context, log string) (bool, error)) (restartedAt time.Time, err error) {
	files, err := l.files()
	if err != nil {
		return time.Time{}, fmt.Errorf("list logs: %w", err)
	}

	var encryptedErr error
	for i := len(files) - 2; i >= 0; i-- { // the last one is still open
		closed, err := closedCleanly(ctx, files[i], askServer)
		if err != nil {
			return time.Time{}, err
		}
		if !closed {
			restartedAt, err = creationTime(files[i+1])
			return restartedAt, cmp.Or(err, encryptedErr)
		}

		shared, _, err := l.firstMatchInLog(ctx, files[i], func(gtid string) bool { return !isErrant(gtid) }, ownerSampleSize)
		if errors.Is(err, rowlog.ErrEncrypted) {
			encryptedErr = err
		} else if err != nil || shared.GTID != "" {
			return time.Time{}, err
		}
	}
	return time.Time{}, nil
}

// closedCleanly reports whether the server has closed a log. It calls askServer if only the server can decrypt it.
func closedCleanly(ctx context.Context, path string, askServer func(ctx context.Context, log string) (bool, error)) (bool, error) {
	closed, err := rowlog.ClosedCleanly(path)
	if errors.Is(err, rowlog.ErrEncrypted) {
		return askServer(ctx, filepath.Base(path))
	}
	return closed, err
}

// creationTime returns the timestamp of a log's first event. For an encrypted log it returns the file's birth time, or
// the Unix epoch if the file system does not record one.
func creationTime(path string) (time.Time, error) {
	f, err := safefile.Open(path)
	if err != nil {
		return time.Time{}, err
	}
	defer f.Close()

	prefix := make([]byte, idPrefixSize)
	if _, err := io.ReadFull(f, prefix); err != nil {
		return time.Time{}, err
	}
	if !errors.Is(rowlog.CheckMagic(prefix[:len(rowlog.Magic)]), rowlog.ErrEncrypted) {
		return time.Unix(int64(binary.LittleEndian.Uint32(prefix[4:])), 0), nil
	}

	var stat unix.Statx_t
	if unix.Statx(int(f.Fd()), "", unix.AT_EMPTY_PATH, unix.STATX_BTIME, &stat) != nil || stat.Mask&unix.STATX_BTIME == 0 {
		return time.Unix(0, 0), nil
	}
	return time.Unix(stat.Btime.Sec, 0), nil
}

// CrashedSince reports whether the server has crashed since [Logs.Newest] returned earlierLogID, the id of the log then
// in use. Only a crash leaves a binary log unclosed. So it looks for an unclosed log among that log and the later ones,
// except the one now in use. The callback askServer asks mysqld whether an encrypted log was closed.
func (l Logs) CrashedSince(ctx context.Context, earlierLogID string, askServer func(ctx context.Context, log string) (bool, error)) (bool, error) {
	files, err := l.files()
	if err != nil {
		return false, fmt.Errorf("list logs: %w", err)
	}

	for i := len(files) - 1; i > 0; i-- { // the last one is still open
		if id, err := logID(files[i]); err == nil && id == earlierLogID {
			break
		}

		closed, err := closedCleanly(ctx, files[i-1], askServer)
		if err != nil {
			return false, err
		}
		if !closed {
			return true, nil
		}
	}
	return false, nil
}
