package sidecar

import (
	"context"
	"time"

	"resilver/healing/clone/donor"
	"resilver/healing/rows/compare"
	"resilver/watchdog/model"
)

func (s *Sidecar) buildChecksums() error {
	s.checksums = compare.NewResponder(s.server, s.latest)
	return nil
}

// handleChecksums computes checksums of this node's tables for a peer, or lists the tables that can be compared. It
// refuses a request whose rebuild lease token is stale.
func (s *Sidecar) handleChecksums(ctx context.Context, caller string, req model.ChecksumRequest) (model.Checksums, error) {
	requestedAt := time.Now()
	if req.Token != 0 {
		checkToken := func() error { return s.raft.CheckHolder(req.ClusterID, req.Token, caller) }
		if err := donor.AwaitToken(ctx, checkToken); err != nil {
			return model.Checksums{}, err
		}
	}
	return s.checksums.Respond(ctx, req, requestedAt)
}
