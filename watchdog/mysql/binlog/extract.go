package binlog

import (
	"fmt"
	"io"
	"os"

	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/sys/safefile"
)

// Extract writes transactions to w as a binary log that mysqlbinlog or mariadb-binlog can replay. It copies their
// format description event, which they must share, and then their events byte for byte, including checksums.
func Extract(w io.Writer, list []Transaction) error {
	files := fileCache{}
	defer files.close()

	if _, err := io.WriteString(w, rowlog.Magic); err != nil {
		return err
	}
	if len(list) > 0 {
		if err := files.copy(w, list[0].Format); err != nil {
			return err
		}
	}

	for _, t := range list {
		if t.Format != list[0].Format {
			return fmt.Errorf("%s has a different log format from %s", t.GTID, list[0].GTID)
		}
		for _, part := range t.Events {
			if err := files.copy(w, part); err != nil {
				return err
			}
		}
	}
	return nil
}

// fileCache keeps the most recently read file open.
type fileCache struct{ f *os.File }

// open makes c.f the file at path, and closes any other file that was open.
func (c *fileCache) open(path string) error {
	if c.f != nil && c.f.Name() == path {
		return nil
	}
	c.close()
	f, err := safefile.Open(path)
	if err == nil {
		c.f = f
	}
	return err
}

// copy writes a byte range of a file to w. It fails if the file ends within the range.
func (c *fileCache) copy(w io.Writer, part FileRange) error {
	if err := c.open(part.File); err != nil {
		return err
	}
	n, err := io.Copy(w, io.NewSectionReader(c.f, part.Offset, part.Length))
	if err == nil && n != part.Length {
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
		return fmt.Errorf("copy from %s at %d: %w", part.File, part.Offset, err)
	}
	return nil
}

func (c *fileCache) close() {
	if c.f != nil {
		_ = c.f.Close()
		c.f = nil
	}
}
