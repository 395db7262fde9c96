package binlog

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"resilver/watchdog/mysql/rowlog"
)

// CrashedSince says that the server left a binary log unclosed since an earlier answer of Newest,
// which only a crash does. closed asks the server about a log that it alone can decrypt.
func (l Logs) CrashedSince(ctx context.Context, newest string, closed func(ctx context.Context, log string) (bool, error)) (bool, error) {
	files, err := l.files()
	if err != nil {
		return false, fmt.Errorf("list logs: %w", err)
	}
	for i := len(files) - 1; i > 0; i-- { // the last one is open
		if name, err := logID(files[i]); err == nil && name == newest {
			break
		}

		previous := files[i-1]
		whole, err := rowlog.ClosedCleanly(previous)
		if errors.Is(err, rowlog.ErrEncrypted) {
			whole, err = closed(ctx, filepath.Base(previous))
		}
		if err != nil || !whole {
			return err == nil, err
		}
	}
	return false, nil
}
