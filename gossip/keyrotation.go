package gossip

import (
	"bytes"
	"context"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"

	"resilver/watchdog/sys/retry"
)

const (
	// keyCheckInterval is how often it is looked whether the key has changed.
	keyCheckInterval = 2 * time.Second
	// A new key is used once every member must have heard of it, and the one before is
	// understood until every member must have begun to use the new one.
	useNewKeyAfter   = 20 * time.Second
	dropOldKeysAfter = 2 * useNewKeyAfter
)

// KeyChange is a key that the cluster changes to.
type KeyChange struct {
	Key  []byte
	From time.Time // when it was agreed on, by a clock of the cluster's
}

// acceptedKeys is which keys are understood at a time, the first used: those of the key file,
// until the cluster has changed to a key of its own.
func acceptedKeys(file [][]byte, changes []KeyChange, now time.Time) [][]byte {
	keys := slices.Clone(file)
	for _, c := range changes {
		age := now.Sub(c.From)
		keys = slices.DeleteFunc(keys, func(k []byte) bool { return bytes.Equal(k, c.Key) })
		switch {
		case age >= dropOldKeysAfter:
			keys = [][]byte{c.Key}
		case age >= useNewKeyAfter:
			keys = slices.Insert(keys, 0, c.Key)
		default:
			keys = append(keys, c.Key)
		}
	}
	return keys
}

// localKeyChanges are the keys that came after those of the file, each from when this node
// counts it: clocks differ, and who changes much later or earlier than the others is not
// understood by them.
func (g *Gossip) localKeyChanges(now time.Time) []KeyChange {
	if g.opts.KeyChanges == nil {
		return nil
	}
	out := g.opts.KeyChanges()
	for i, c := range out {
		if _, heard := g.keyAgreedAt[string(c.Key)]; !heard {
			age := max(0, now.Sub(c.From))
			if g.aliveCount() > 1 { // by the key before, which the others use yet
				age = min(age, useNewKeyAfter)
			}
			g.keyAgreedAt[string(c.Key)] = now.Add(-age)
		}
		out[i].From = g.keyAgreedAt[string(c.Key)]
	}
	return out
}

// keyRotationLoop keeps the keys in force those that the cluster has agreed on.
func (g *Gossip) keyRotationLoop(ctx context.Context, held *memberlist.Keyring) {
	for retry.Wait(ctx, retry.UntilNextTick(keyCheckInterval)) == nil {
		now := time.Now()
		want := acceptedKeys(g.opts.Keys, g.localKeyChanges(now), now)
		sorted := func(keys [][]byte) [][]byte { return slices.SortedFunc(slices.Values(keys), bytes.Compare) }
		if bytes.Equal(held.GetPrimaryKey(), want[0]) && slices.EqualFunc(sorted(held.GetKeys()), sorted(want), bytes.Equal) {
			continue
		}
		if err := updateKeyring(held, want); err != nil {
			g.log.Error("cannot rotate the gossip keys", "err", err)
			continue
		}
		g.log.Info("gossip keys changed", "understood", len(want))
	}
}

// updateKeyring makes held those keys, the first in use. There is one at any moment.
func updateKeyring(held *memberlist.Keyring, want [][]byte) error {
	for _, k := range want {
		if err := held.AddKey(k); err != nil {
			return err
		}
	}
	if err := held.UseKey(want[0]); err != nil {
		return err
	}
	for _, k := range slices.Backward(held.GetKeys()) { // memberlist moves what stands behind, under its readers
		if !slices.ContainsFunc(want, func(w []byte) bool { return bytes.Equal(w, k) }) {
			if err := held.RemoveKey(k); err != nil {
				return err
			}
		}
	}
	return nil
}

// KeyringStatus says how many keys this node takes gossip by, and which of them it uses; none
// before Start, and in plain text.
func (g *Gossip) KeyringStatus() (used []byte, all int) {
	g.lifecycle.Lock()
	defer g.lifecycle.Unlock()
	if g.lifecycle.keys == nil {
		return nil, 0
	}
	return g.lifecycle.keys.GetPrimaryKey(), len(g.lifecycle.keys.GetKeys())
}
