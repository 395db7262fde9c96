package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"resilver/healing/node/datadir"
)

// Anyone may have put an object into the store, and a few bytes of JSON can decode to a large value. So the number of
// values is limited as well as the size.
const (
	maxJSONValues = 500_000
	// maxSummaryBytes limits all of a manifest but its list of files, and also each of those.
	maxSummaryBytes = 32 << 20
)

var errUnparsable = errors.New("not the expected JSON")

// readJSON decodes the object name into value. The error is errUnparsable if the object was read but is not valid.
func (r *Repository) readJSON(ctx context.Context, name string, maxBytes int64, value any) error {
	object, err := r.store.Open(ctx, name)
	if err != nil {
		return err
	}
	defer object.Close()

	data, err := io.ReadAll(io.LimitReader(object, maxBytes))
	if err != nil {
		return err
	}
	if err := json.Unmarshal(data, value); err != nil {
		return fmt.Errorf("%w: %w", errUnparsable, err)
	}
	return nil
}

// createJSON stores value as the new object name.
func (r *Repository) createJSON(ctx context.Context, name string, value any) error {
	data, err := json.MarshalIndent(value, "", "  ")
	if err != nil {
		return err
	}
	return r.store.Create(ctx, name, bytes.NewReader(append(data, '\n')), int64(len(data))+1)
}

// readOuterManifest decodes the manifest in dir. Its memory does not depend on the number of files, unless withFiles is set.
// The error is errUnparsable if the object was read but is not valid.
func (r *Repository) readOuterManifest(ctx context.Context, dir string, withFiles bool) (Manifest, error) {
	object, err := r.store.Open(ctx, dir+"/"+manifestName)
	if err != nil {
		return Manifest{}, err
	}
	defer object.Close()

	source := &failureReader{from: io.LimitReader(object, maxManifestBytes)}
	m, err := decodeManifest(source, withFiles)
	switch {
	case source.err != nil:
		return Manifest{}, source.err
	case err != nil:
		return Manifest{}, fmt.Errorf("%w: %v", errUnparsable, err) //nolint:errorlint // its io.EOF is not the end of an object
	}
	return m, nil
}

// failureReader tells a failure of its source from one of its consumer.
type failureReader struct {
	from io.Reader
	err  error // other than io.EOF
}

func (f *failureReader) Read(p []byte) (int, error) {
	n, err := f.from.Read(p)
	if err != nil && err != io.EOF {
		f.err = err
	}
	return n, err
}

func decodeManifest(source io.Reader, withFiles bool) (m Manifest, _ error) {
	budget := &io.LimitedReader{R: source, N: maxSummaryBytes}
	decoder := json.NewDecoder(budget)
	if open, err := decoder.Token(); open != json.Delim('{') {
		return m, errors.Join(err, errors.New("it is not an object"))
	}

	var files []datadir.BackupFile
	members, values := map[string]json.RawMessage{}, 0
	for decoder.More() {
		key, err := decoder.Token()
		if err != nil {
			return m, err
		}
		if key == "files" {
			if files, err = decodeFiles(decoder, budget, withFiles); err != nil {
				return m, err
			}
			continue
		}

		var member json.RawMessage
		if err := decoder.Decode(&member); err != nil {
			return m, err
		}
		if values += 1 + bytes.Count(member, []byte(",")); values > maxJSONValues {
			return m, errors.New("it has too many values")
		}
		members[fmt.Sprint(key)] = member
	}
	if _, err := decoder.Token(); err != nil {
		return m, err
	}
	if _, err := decoder.Token(); !errors.Is(err, io.EOF) {
		return m, errors.New("something follows its end")
	}

	summary, err := json.Marshal(members)
	if err == nil {
		err = json.Unmarshal(summary, &m)
	}
	m.Files = files
	return m, err
}

// decodeFiles decodes a manifest's list of files, which does not count against the budget. It returns them only if keep is set.
func decodeFiles(decoder *json.Decoder, budget *io.LimitedReader, keep bool) (files []datadir.BackupFile, _ error) {
	if open, err := decoder.Token(); err != nil || open == nil {
		return nil, err
	} else if open != json.Delim('[') {
		return nil, errors.New("its files are not a list")
	}

	for left := budget.N; decoder.More(); budget.N = left {
		var file datadir.BackupFile
		if err := decoder.Decode(&file); err != nil {
			return nil, err
		}
		if file.Path == "" {
			return nil, errors.New("a file has no path")
		}
		if keep {
			files = append(files, file)
		}
	}
	_, err := decoder.Token()
	return files, err
}
