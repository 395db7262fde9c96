package admin

import (
	"context"

	"resilver/watchdog/model"
)

// ScanRequest has a replica's tables compared with the primary's now.
type ScanRequest struct {
	Tables []model.TableName `json:"tables"` // none: all
	// RemoveExtra has rows removed that only this replica has.
	RemoveExtra bool `json:"remove_surplus"`
	// Stop ends what was asked for, and begins nothing.
	Stop bool `json:"stop,omitempty"`
}

// Scan returns how far the node's rows were compared with the primary's.
func (c *Client) Scan(ctx context.Context) (model.ScanStatus, error) {
	return get[model.ScanStatus](ctx, c, "scan")
}

// BeginScan has tables compared, and returns at once.
func (c *Client) BeginScan(ctx context.Context, r ScanRequest) (out model.ScanStatus, err error) {
	err = c.post(ctx, "scan", r, &out)
	return out, err
}
