package rowlog

import (
	"fmt"
	"io"
	"path/filepath"
	"slices"

	"resilver/watchdog/sys/safefile"
)

// maxFinalEventBytes exceeds the size of any event that closes a log, including a rotate event with its file name.
const maxFinalEventBytes = 4 << 10

// ClosedCleanly reports whether a log ends with a stop or rotate event. Any other log is still open, or was open when
// the server crashed. For an encrypted MySQL log it returns ErrEncrypted, because only the server can tell.
func ClosedCleanly(path string) (bool, error) {
	f, err := safefile.Open(path)
	if err != nil {
		return false, err
	}
	defer f.Close()

	magic := make([]byte, len(Magic))
	if _, err := f.ReadAt(magic, 0); err != nil {
		return false, nil //nolint:nilerr // the file was created, but not written yet
	}
	if err := CheckMagic(magic); err != nil {
		return false, fmt.Errorf("%s: %w", path, err)
	}

	info, err := f.Stat()
	if err != nil {
		return false, err
	}
	tail := make([]byte, min(info.Size(), maxFinalEventBytes))
	if _, err := f.ReadAt(tail, info.Size()-int64(len(tail))); err != nil {
		return false, err
	}
	if format := encryptedLogFormat(f); format != nil {
		return encryptedLogIsClosed(format, tail, filepath.Base(path)), nil
	}

	for offset := range max(0, len(tail)-HeaderSize+1) {
		header := ParseHeader(tail[offset:])
		closesLog := header.Type == StopEvent || header.Type == RotateEvent
		endsFile := header.Length == int64(len(tail)-offset) && header.EndPos == uint32(info.Size()) // the field has 32 bits
		if closesLog && endsFile {
			return true, nil
		}
	}
	return false, nil
}

// encryptedLogFormat returns the format description event of an encrypted MariaDB log, or nil for any other log. The
// first two events of such a log are not encrypted.
func encryptedLogFormat(f io.ReaderAt) []byte {
	start := make([]byte, maxFinalEventBytes)
	n, _ := f.ReadAt(start, int64(len(Magic))) // a short read is handled below
	if n < HeaderSize {
		return nil
	}

	length := int(ParseHeader(start).Length)
	if length < HeaderSize || length+HeaderSize > n || !ParseHeader(start[length:]).StartsEncryption() {
		return nil
	}
	return start[:length]
}

// encryptedLogIsClosed reports whether an encrypted MariaDB log was closed cleanly. format is its first event, tail its
// last bytes, and name its file name. Two unencrypted fields must agree: the in-use flag of the first event is clear,
// and the last event has the length of a stop or rotate event. The flag alone is not enough, because a semi-sync
// replica also clears it when it truncates the log after a crash.
func encryptedLogIsClosed(format, tail []byte, name string) bool {
	const inUse = 1
	hasChecksums := format[len(format)-checksumSize-1] != 0 // the algorithm
	return format[flagsAt]&inUse == 0 && slices.ContainsFunc(FinalEventLengths(name, hasChecksums), func(length int) bool {
		return length <= len(tail) && int(ParseHeader(tail[len(tail)-length:]).Length) == length
	})
}

// FinalEventLengths returns the possible lengths of the event that closes the named log. That is a stop event, or a
// rotate event that holds the next log's name. That name is as long as this one, or one byte longer if its sequence
// number needs another digit.
func FinalEventLengths(name string, hasChecksums bool) []int {
	const positionSize = 8
	stop := HeaderSize
	if hasChecksums {
		stop += checksumSize
	}
	rotate := stop + positionSize + len(name)
	return []int{rotate, stop, rotate + 1}
}
