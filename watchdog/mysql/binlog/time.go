package binlog

import (
	"hash/crc32"
	"io"
	"time"

	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/sys/safefile"
)

// TimeOf returns the timestamp of a transaction's first event, in whole seconds. That is when its committing statement
// began on the server that wrote it.
func TimeOf(t Transaction) (time.Time, error) {
	files := fileCache{}
	defer files.close()
	events, err := files.open(t.Events[0])
	if err != nil {
		return time.Time{}, err
	}
	defer events.Close()

	header, err := rowlog.NewEventReader(events, rowlog.HeaderSize).Peek()
	return time.Unix(int64(header.Time), 0), err
}

func headerAt(f io.ReaderAt, offset int64) (rowlog.Header, error) {
	b := make([]byte, rowlog.HeaderSize)
	_, err := f.ReadAt(b, offset)
	return rowlog.ParseHeader(b), err
}

// ShutdownAfter returns the time of the clean shutdown that ended the transaction's log file, or zero if none did.
func ShutdownAfter(t Transaction) (time.Time, error) {
	if decrypted := t.Events[0].decrypted; decrypted != nil {
		return decrypted.stoppedAt, nil
	}

	f, err := safefile.Open(t.Events[0].File)
	if err != nil {
		return time.Time{}, err
	}
	defer f.Close()

	info, err := f.Stat()
	if err != nil {
		return time.Time{}, err
	}

	// A stop event is a bare header, with or without a checksum.
	for _, length := range []int64{rowlog.HeaderSize + crc32.Size, rowlog.HeaderSize} {
		header, err := headerAt(f, info.Size()-length)
		if err != nil {
			return time.Time{}, err
		}
		if header.Type == rowlog.StopEvent && header.Length == length {
			return time.Unix(int64(header.Time), 0), nil
		}
	}
	return time.Time{}, nil
}
