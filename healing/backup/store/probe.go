package store

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"time"
)

// ProbeResult is what a probe has found out about a store in which backups work.
type ProbeResult struct {
	// Written means that the probe got far enough to know Overwrites and Lifetime, even if it failed afterwards.
	Written bool
	// Overwrites means that the server has no conditional writes, so that Create replaces an existing object.
	Overwrites bool
	// Lifetime is the age at which a lifecycle rule of the bucket deletes a new object. It is 0 if the server announces none.
	Lifetime time.Duration
	// NoCleanup says why the parts of a killed upload cannot be deleted, or is nil.
	NoCleanup error
}

const probeText = "resilver checks that it can use this store. This file can be deleted.\n"

func probeName() string { return "probe-" + rand.Text() }

// Probe needs only a write: the permissions of a directory do not differ between its operations.
func (d dirStore) Probe(ctx context.Context) (ProbeResult, error) {
	name := probeName()
	if err := d.Create(ctx, name, strings.NewReader(probeText), int64(len(probeText))); err != nil {
		return ProbeResult{}, err
	}
	return ProbeResult{Written: true}, d.Delete(ctx, name)
}

// ErrPermissionMissing is in the error of a probe whose credentials are valid, but lack a permission that the error names.
var ErrPermissionMissing = errors.New("the credentials lack the permission")
