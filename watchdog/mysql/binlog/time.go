package binlog

import (
	"encoding/binary"
	"time"

	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/sys/safefile"
)

// TimeOf returns the timestamp of a transaction's first event, in whole seconds. That is when its committing statement
// began on the server that wrote it.
func TimeOf(t Transaction) (time.Time, error) {
	f, err := safefile.Open(t.Events[0].File)
	if err != nil {
		return time.Time{}, err
	}
	defer f.Close()

	var seconds [4]byte
	if _, err := f.ReadAt(seconds[:], t.Events[0].Offset); err != nil {
		return time.Time{}, err
	}
	return time.Unix(int64(binary.LittleEndian.Uint32(seconds[:])), 0), nil
}

// ShutdownAfter returns the time of the clean shutdown that ended the transaction's log file, or zero if none did.
func ShutdownAfter(t Transaction) (time.Time, error) {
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
	var header [19]byte
	for _, length := range []uint32{19 + 4, 19} {
		if _, err := f.ReadAt(header[:], info.Size()-int64(length)); err != nil {
			return time.Time{}, err
		}
		if header[4] == rowlog.StopEvent && binary.LittleEndian.Uint32(header[9:]) == length {
			return time.Unix(int64(binary.LittleEndian.Uint32(header[:])), 0), nil
		}
	}
	return time.Time{}, nil
}
