package consensus

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"resilver/watchdog/model"
)

// keyValues maps the keys of the document to their JSON values.
type keyValues map[string]json.RawMessage

// document is the replicated key-value form of the cluster state. Applying a write evaluates nothing and interprets
// no value. The copies are therefore identical across releases, and a release preserves the keys that it does not
// know. A release that changes a value so that the previous release cannot read it must use a new key.
type document struct {
	// Index is the Raft log index of the last applied write. It is 0 before the migration from the legacy format.
	Index uint64    `json:"index"`
	Keys  keyValues `json:"keys"`
}

// casWrite is a compare-and-set: it takes effect only if the document's Index still equals PrevIndex.
type casWrite struct {
	PrevIndex uint64    `json:"was"`
	Set       keyValues `json:"set"` // a null value deletes its key
}

// logEntry is the form in which a write is stored in the Raft log.
type logEntry struct {
	Write *casWrite `json:"write"`
}

// errLogGap means that this node's document lacks writes that the other members had applied at the same log index.
var errLogGap = errors.New("the local Raft log is missing part of the cluster state, which can happen after running an older release: " +
	"stop the affected sidecar, remove raft/ from its state_dir, and start it again")

// applyWrite sets and deletes the keys that a Raft log entry changes; index is that entry's log index. It returns false
// if the keys have changed since the leader prepared the entry, or if the cluster still uses the legacy log format
// (d.Index is 0). It returns errLogGap if this node has missed an earlier change.
func (d *document) applyWrite(index uint64, write *casWrite) (applied bool, err error) {
	if write.PrevIndex > d.Index {
		return false, errLogGap
	}
	if write.PrevIndex < d.Index || d.Index == 0 {
		return false, nil
	}

	maps.Copy(d.Keys, write.Set)
	maps.DeleteFunc(d.Keys, isNull)
	d.Index = index
	return true, nil
}

// isNull reports whether a value is the JSON null. It is a predicate for maps.DeleteFunc.
func isNull(_ string, value json.RawMessage) bool { return string(value) == "null" }

// evaluate works out what a command would do to the cluster state that is encoded in d.Keys, and leaves d unchanged. It
// returns the key changes to append to the Raft log, and the command's result.
func (d *document) evaluate(cmd command) (*casWrite, commandResult, error) {
	s, err := decodeState(d.Keys)
	if err != nil {
		return nil, commandResult{}, err
	}
	before, err := s.encode()
	if err != nil {
		return nil, commandResult{}, err
	}

	// Give the command the next sequence number (Serial). That must also exceed the numbers of all known node removals.
	// A removal that was learned from another member may come from a log that is longer than this node's.
	for _, removed := range cmd.knownRecords.Removed {
		s.Serial = max(s.Serial, removed.Index)
	}
	s.Serial = max(s.Serial, s.LastToken, d.Index) + 1
	result := s.apply(s.Serial, cmd)

	after, err := s.encode()
	if err != nil {
		return nil, commandResult{}, err
	}
	return &casWrite{PrevIndex: d.Index, Set: changedKeys(before, after)}, result, nil
}

// changedKeys returns the keys whose values differ between before and after. A deleted key has the value null.
func changedKeys(before, after keyValues) keyValues {
	changes := maps.Clone(after)
	for key, oldValue := range before {
		newValue, exists := after[key]
		switch {
		case !exists:
			changes[key] = json.RawMessage("null")
		case bytes.Equal(newValue, oldValue):
			delete(changes, key)
		}
	}
	return changes
}

// Each field of clusterState is one key of the document, except for the two long lists, History and RecentResults.
// Each of their elements has its own key, with a number that orders it, so that a write is as small as its change.
const (
	historyKeyPrefix = "rebuild/"
	resultKeyPrefix  = "answer/"
	listKeyFormat    = "%s%020d"
)

// encode converts the cluster state to the key-value pairs that Raft replicates. Each history record and each cached
// command result gets a key of its own, as does every other field.
func (s *clusterState) encode() (keyValues, error) {
	listElements := map[string]any{}
	for _, rec := range s.History {
		listElements[fmt.Sprintf(listKeyFormat, historyKeyPrefix, rec.Token)] = rec
	}
	for _, cached := range s.RecentResults {
		listElements[fmt.Sprintf(listKeyFormat, resultKeyPrefix, cached.Serial)] = cached
	}

	otherFields := *s
	otherFields.History = nil
	otherFields.RecentResults = nil

	keys := keyValues{}
	if err := errors.Join(convertViaJSON(otherFields, &keys), convertViaJSON(listElements, &keys)); err != nil {
		return nil, fmt.Errorf("encode the cluster state: %w", err)
	}
	maps.DeleteFunc(keys, isNull)
	return keys, nil
}

// decodeState builds a clusterState from the key-value pairs that Raft replicates. It ignores keys that this release
// does not know.
func decodeState(keys keyValues) (*clusterState, error) {
	s := newClusterState()
	otherFields := keyValues{}
	var errs []error
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		switch {
		case isHistoryKey(key):
			s.History = slices.Insert(s.History, 0, model.Record{})
			errs = append(errs, json.Unmarshal(keys[key], &s.History[0]))
		case strings.HasPrefix(key, resultKeyPrefix):
			s.RecentResults = append(s.RecentResults, cachedResult{})
			errs = append(errs, json.Unmarshal(keys[key], &s.RecentResults[len(s.RecentResults)-1]))
		default:
			otherFields[key] = keys[key]
		}
	}
	errs = append(errs, convertViaJSON(otherFields, s))

	if err := errors.Join(errs...); err != nil {
		return nil, fmt.Errorf("the sidecar cannot read the cluster state and must be upgraded: %w", err)
	}
	return s, nil
}

// decodeAfterWrite returns the cluster state after a log entry (write) has changed some of the replicated key-value
// pairs. s is the state before that entry, and keys holds all pairs after it. The rebuild history is the largest part
// of the state. Unless the entry changes it, it is reused from s instead of being decoded.
func (s *clusterState) decodeAfterWrite(write *casWrite, keys keyValues) (*clusterState, error) {
	for key := range write.Set {
		if isHistoryKey(key) {
			return decodeState(keys)
		}
	}

	withoutHistory := maps.Clone(keys)
	maps.DeleteFunc(withoutHistory, func(key string, _ json.RawMessage) bool { return isHistoryKey(key) })
	next, err := decodeState(withoutHistory)
	if err != nil {
		return nil, err
	}
	next.History = s.History
	return next, nil
}

// isHistoryKey reports whether a key of the replicated state holds one record of the rebuild history.
func isHistoryKey(key string) bool { return strings.HasPrefix(key, historyKeyPrefix) }

// convertViaJSON encodes src as JSON, and decodes the result into dst.
func convertViaJSON(src, dst any) error {
	data, err := json.Marshal(src)
	if err != nil {
		return err
	}
	return json.Unmarshal(data, dst)
}
