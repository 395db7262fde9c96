package admin

import (
	"context"

	"resilver/watchdog/model"
)

// ScanRequest asks a replica to compare its tables with the primary's now.
type ScanRequest struct {
	Tables []model.TableName `json:"tables"` // empty for all
	// RemoveExtra deletes rows that only this replica has.
	RemoveExtra bool `json:"remove_surplus"`
	// Stop cancels the requested scan instead of starting one.
	Stop bool `json:"stop,omitempty"`
}

// Scan returns the status of the node's scan, which compares the node's rows with the primary's. It does not start a
// scan.
func (c *Client) Scan(ctx context.Context) (model.ScanStatus, error) {
	return get[model.ScanStatus](ctx, c, "scan")
}

// StartOrStopScan starts comparing the node's tables with the primary's, and does not wait for the result. With r.Stop, it
// cancels the requested scan instead.
func (c *Client) StartOrStopScan(ctx context.Context, r ScanRequest) (out model.ScanStatus, err error) {
	err = c.post(ctx, "scan", r, &out)
	return out, err
}
