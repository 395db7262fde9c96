package backup

import (
	"context"
	"fmt"
)

// RecoverUpload cleans up after the process that was saving the backup id has died. Only the node that ran that process
// may call it. It returns the backup if it is complete, and otherwise deletes what was stored and returns nil.
func (r *Repository) RecoverUpload(ctx context.Context, id string) (complete *Backup, err error) {
	objects, err := r.listDir(ctx, id)
	if err != nil {
		return nil, err
	}

	if objects.has(manifestName) {
		if complete, err = r.load(ctx, id); err != nil {
			return nil, err
		}
		err = r.deleteUnfinished(ctx, id)
	} else {
		err = r.deleteData(ctx, id)
	}

	var markers map[string]marker
	if err == nil {
		markers, err = r.readMarkers(ctx, id, objects, uploadPrefix)
	}
	if err == nil {
		err = r.deleteMarkers(ctx, markers)
	}
	if err != nil {
		return complete, fmt.Errorf("remove the leftovers of backup %s: %w", id, err)
	}
	return complete, nil
}
