package ledger

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
)

// lineFormat is a commit's id and checksum. A file of these lets `resilver-lab check` find the rows that another
// process wrote.
const lineFormat = "%d %d\n"

// Append adds a commit to a file.
func Append(file io.Writer, c Commit) error {
	if _, err := fmt.Fprintf(file, lineFormat, c.ID, c.Checksum); err != nil {
		return fmt.Errorf("record an acknowledged row: %w", err)
	}
	return nil
}

// WriteFile replaces a file's commits. It writes in place, because a client may have the file open for appending.
func WriteFile(path string, commits Commits) error {
	var text bytes.Buffer
	for _, c := range commits {
		fmt.Fprintf(&text, lineFormat, c.ID, c.Checksum)
	}
	return os.WriteFile(path, text.Bytes(), 0o644)
}

// ReadFile returns a file's commits, which have only an id and a checksum. A missing file has none. If a later client
// has reused an id, its row replaces the earlier one.
func ReadFile(path string) (Commits, error) {
	text, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read the record of acknowledged rows: %w", err)
	}

	var commits Commits
	position := map[uint64]int{}
	for line := range strings.Lines(string(text)) {
		var c Commit
		if _, err := fmt.Sscanf(line, lineFormat, &c.ID, &c.Checksum); err != nil {
			return nil, fmt.Errorf("read the record of acknowledged rows: line %q: expected an id and a checksum", line)
		}

		if i, reused := position[c.ID]; reused {
			commits[i] = c
			continue
		}
		position[c.ID] = len(commits)
		commits = append(commits, c)
	}
	return commits, nil
}
