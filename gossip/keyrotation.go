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
	// turnEvery is how often it is looked whether the key has changed.
	turnEvery = 2 * time.Second
	// A new key is used once every member must have heard of it, and the one before is
	// understood until every member must have begun to use the new one.
	keyKnown = 20 * time.Second
	keyUsed  = 2 * keyKnown
)

// KeyChange is a key that the cluster changes to.
type KeyChange struct {
	Key  []byte
	From time.Time // when it was agreed on, by a clock of the cluster's
}

// ring is which keys are understood at a time, the first used: those of the key file,
// until the cluster has changed to a key of its own.
func ring(file [][]byte, changes []KeyChange, now time.Time) [][]byte {
	keys := slices.Clone(file)
	for _, c := range changes {
		age := now.Sub(c.From)
		keys = slices.DeleteFunc(keys, func(k []byte) bool { return bytes.Equal(k, c.Key) })
		switch {
		case age >= keyUsed:
			keys = [][]byte{c.Key}
		case age >= keyKnown:
			keys = slices.Insert(keys, 0, c.Key)
		default:
			keys = append(keys, c.Key)
		}
	}
	return keys
}

// changes are the keys that came after those of the file, each from when this node
// counts it: clocks differ, and who changes much later or earlier than the others is not
// understood by them.
func (g *Gossip) changes(now time.Time) []KeyChange {
	if g.opts.KeyChanges == nil {
		return nil
	}
	out := g.opts.KeyChanges()
	for i, c := range out {
		if _, heard := g.keySince[string(c.Key)]; !heard {
			age := max(0, now.Sub(c.From))
			if g.alive() > 1 { // by the key before, which the others use yet
				age = min(age, keyKnown)
			}
			g.keySince[string(c.Key)] = now.Add(-age)
		}
		out[i].From = g.keySince[string(c.Key)]
	}
	return out
}

// turnLoop keeps the keys in force those that the cluster has agreed on.
func (g *Gossip) turnLoop(ctx context.Context, held *memberlist.Keyring) {
	for retry.Wait(ctx, retry.UntilNextTick(turnEvery)) == nil {
		now := time.Now()
		want := ring(g.opts.Keys, g.changes(now), now)
		sorted := func(keys [][]byte) [][]byte { return slices.SortedFunc(slices.Values(keys), bytes.Compare) }
		if bytes.Equal(held.GetPrimaryKey(), want[0]) && slices.EqualFunc(sorted(held.GetKeys()), sorted(want), bytes.Equal) {
			continue
		}
		if err := turn(held, want); err != nil {
			g.log.Error("cannot rotate the gossip keys", "err", err)
			continue
		}
		g.log.Info("gossip keys changed", "understood", len(want))
	}
}

// turn makes held those keys, the first in use. There is one at any moment.
func turn(held *memberlist.Keyring, want [][]byte) error {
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
	g.life.Lock()
	defer g.life.Unlock()
	if g.life.keys == nil {
		return nil, 0
	}
	return g.life.keys.GetPrimaryKey(), len(g.life.keys.GetKeys())
}
