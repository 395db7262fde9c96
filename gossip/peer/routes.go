package peer

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"time"

	"resilver/watchdog/model"
)

// The paths of the peer API. They are part of the wire format, so some differ from the Go names.
const (
	statePath          = "/v1/state"
	leasePath          = "/v1/lease"
	secretsPath        = "/v1/secrets"
	configPath         = "/v1/config"
	notificationsPath  = "/v1/notifications"
	reportPath         = "/v1/report"
	peerCheckPath      = "/v1/checkup"
	accountPath        = "/v1/account"
	loginPath          = "/v1/login"
	accountVersionPath = "/v1/account/version"
	schemaPath         = "/v1/structure"
	objectsPath        = "/v1/objects"
	checksumsPath      = "/v1/checksums"
	dataSettingsPath   = "/v1/data-settings"
	originPath         = "/v1/origin"

	switchoverPath       = "/v1/switch"
	switchoverStatusPath = "/v1/switch/standing"
	waitForPositionPath  = "/v1/switch/await"
	reconcilePath        = "/v1/switch/move"
	failoverStatusPath   = "/v1/switch/testimony"
	catchUpPath          = "/v1/switch/fetch"
	semiSyncPath         = "/v1/semi-sync"
	renewPath            = "/v1/renew"

	restartPath      = "/v1/restart"
	restartCheckPath = "/v1/restart/check"
	positionPath     = "/v1/position"
)

// withoutContents is the query that selects [Handlers.ReplicationState]. Older releases ignore it and send the
// whole state.
const withoutContents = "contents=no"

// responseLimits returns how long the handler of a path may take, and how large its response may be.
func responseLimits(path string) (timeout time.Duration, maxBytes int64) {
	switch path {
	case schemaPath:
		return 2 * time.Minute, 256 << 20 // a schema of 100,000 tables takes half a minute and 40 MB
	case switchoverPath, restartPath, restartCheckPath:
		return 2 * time.Minute, maxResponseBytes
	}
	return responseTimeout, maxResponseBytes
}

// withRun is the query of a renewal whose sender accepts the voter's run in a second line of the response.
const withRun = "with=run"

// rpcHandler serves one route. A []byte response is sent unchanged, and any other is encoded as JSON.
type rpcHandler func(ctx context.Context, h *Handlers, r *http.Request) (any, error)

// routes are the requests of the peer API, except for streams, which are in stream.go.
var routes = map[string]rpcHandler{
	"GET " + statePath: func(ctx context.Context, h *Handlers, r *http.Request) (any, error) {
		if r.URL.RawQuery == withoutContents {
			return h.ReplicationState(ctx, callerName(r))
		}
		return h.State(ctx, callerName(r))
	},
	"POST " + leasePath: func(ctx context.Context, h *Handlers, r *http.Request) (any, error) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", errBadRequest, err)
		}
		return h.Consensus(ctx, callerName(r), body)
	},
	"GET " + secretsPath: func(_ context.Context, h *Handlers, r *http.Request) (any, error) {
		return secretsFor(h, r), nil
	},
	"GET " + configPath: func(ctx context.Context, h *Handlers, _ *http.Request) (any, error) {
		return h.Config(ctx)
	},
	"GET " + notificationsPath: func(_ context.Context, h *Handlers, _ *http.Request) (any, error) {
		return h.Notifications(), nil
	},
	"GET " + reportPath: func(_ context.Context, h *Handlers, _ *http.Request) (any, error) {
		return h.Report(), nil
	},
	"GET " + peerCheckPath: func(ctx context.Context, h *Handlers, r *http.Request) (any, error) {
		return h.PeerCheck(ctx, callerName(r))
	},
	"GET " + dataSettingsPath: func(ctx context.Context, h *Handlers, _ *http.Request) (any, error) {
		return h.DataSettings(ctx)
	},
	"GET " + accountPath: func(ctx context.Context, h *Handlers, _ *http.Request) (any, error) {
		return h.ReplicationAccount(ctx)
	},
	"GET " + loginPath: func(ctx context.Context, h *Handlers, r *http.Request) (any, error) {
		return h.CheckLogin(ctx, callerName(r))
	},
	"POST " + accountVersionPath: withJSONRequest(
		func(ctx context.Context, h *Handlers, _ string, req accountVersionRequest) (any, error) {
			return h.AccountVersion(ctx, req.User)
		}),

	// Comparing schemas, rows and transactions.
	"GET " + schemaPath: func(ctx context.Context, h *Handlers, _ *http.Request) (any, error) {
		snapshot, err := h.Structure(ctx)
		return newSchemaResponse(snapshot), err
	},
	"GET " + objectsPath: func(ctx context.Context, h *Handlers, _ *http.Request) (any, error) {
		objects, err := h.Objects(ctx)
		return objectsResponse{objects}, err
	},
	"POST " + checksumsPath: withJSONRequest(
		func(ctx context.Context, h *Handlers, caller string, req model.ChecksumRequest) (any, error) {
			return h.Checksums(ctx, caller, req)
		}),
	"POST " + originPath: withJSONRequest(
		func(ctx context.Context, h *Handlers, _ string, req model.TransactionOrigin) (any, error) {
			return h.TransactionOrigin(ctx, req.GTID)
		}),

	// Switchover and failover.
	"POST " + switchoverPath: withJSONRequest(
		func(ctx context.Context, h *Handlers, _ string, req model.SwitchoverRequest) (any, error) {
			return h.Peer.Switchover(ctx, req)
		}),
	"POST " + switchoverStatusPath: withJSONRequest(
		func(ctx context.Context, h *Handlers, _ string, args roleChangeArgs) (any, error) {
			return h.Peer.SwitchoverStatus(ctx, args.Next)
		}),
	"POST " + waitForPositionPath: withJSONRequest(
		func(ctx context.Context, h *Handlers, _ string, args roleChangeArgs) (any, error) {
			return true, h.Peer.WaitForPosition(ctx, args.Position, args.Within)
		}),
	"POST " + reconcilePath: func(ctx context.Context, h *Handlers, _ *http.Request) (any, error) {
		return h.Voter.Reconcile(ctx)
	},
	"GET " + failoverStatusPath: func(ctx context.Context, h *Handlers, _ *http.Request) (any, error) {
		return h.Voter.FailoverStatus(ctx)
	},
	"POST " + catchUpPath: withJSONRequest(
		func(ctx context.Context, h *Handlers, _ string, args roleChangeArgs) (any, error) {
			return true, h.Peer.CatchUpFrom(ctx, args.Epoch, args.From)
		}),
	"POST " + semiSyncPath: withJSONRequest(
		func(ctx context.Context, h *Handlers, _ string, req model.SemiSyncRequest) (any, error) {
			return h.Peer.SemiSyncStatus(ctx, req)
		}),
	"POST " + renewPath: func(ctx context.Context, h *Handlers, r *http.Request) (any, error) {
		return withJSONRequest(func(_ context.Context, h *Handlers, caller string, req model.LeaseRenewal) (any, error) {
			grant, err := h.Renew(caller, req)
			if r.URL.RawQuery == withRun {
				return []byte(grant.Node + "\n" + string(grant.RunID)), err
			}
			return []byte(grant.Node), err
		})(ctx, h, r)
	},

	// `resilver restart`.
	"POST " + restartCheckPath: withJSONRequest(
		func(ctx context.Context, h *Handlers, _ string, req model.RestartRequest) (any, error) {
			return h.Restarter.CheckRestart(ctx, req)
		}),
	"POST " + restartPath: withJSONRequest(
		func(ctx context.Context, h *Handlers, _ string, req model.RestartRequest) (any, error) {
			return h.Restarter.BeginRestart(ctx, req)
		}),
	"GET " + restartPath: func(ctx context.Context, h *Handlers, _ *http.Request) (any, error) {
		return h.Restarter.RestartStatus(ctx)
	},
	"GET " + positionPath: func(ctx context.Context, h *Handlers, _ *http.Request) (any, error) {
		return h.Restarter.Position(ctx)
	},
}

// withJSONRequest returns a handler that decodes the request body from JSON, and passes it to handle.
func withJSONRequest[Request any](
	handle func(ctx context.Context, h *Handlers, caller string, req Request) (any, error),
) rpcHandler {
	return func(ctx context.Context, h *Handlers, r *http.Request) (any, error) {
		var req Request
		if err := json.NewDecoder(r.Body).Decode(&req); err != nil {
			return nil, fmt.Errorf("%w: %w", errBadRequest, err)
		}
		return handle(ctx, h, callerName(r), req)
	}
}

// roleChangeArgs holds the arguments of several switchover and failover requests. Each uses only some of the fields.
type roleChangeArgs struct {
	Next     string        `json:"next,omitempty"`     // for SwitchoverStatus
	From     string        `json:"from,omitempty"`     // for CatchUpFrom
	Epoch    uint64        `json:"epoch,omitempty"`    // for CatchUpFrom
	Position string        `json:"position,omitempty"` // for WaitForPosition
	Within   time.Duration `json:"within,omitempty"`   // for WaitForPosition
}

// objectsResponse is the wire form of the result of [Handlers.Objects].
type objectsResponse struct {
	Objects []string `json:"objects"`
}

// hashFormatFactor places a snapshot's hash format above the digits of the server's version number. Release 0.6 knows
// no formats, and would report every hash of another one as a difference. This way it sees another release series, and
// compares only which objects exist.
const hashFormatFactor = 100_000_000

// schemaResponse is the wire form of a [model.SchemaSnapshot].
type schemaResponse struct {
	Flavor         string       `json:"flavor"`
	VersionNumber  int          `json:"version_number"` // includes the hash format; see hashFormatFactor
	ServerID       uint32       `json:"server_id"`
	Executed       string       `json:"executed"`
	DDLCount       uint64       `json:"ddl_count,omitempty"`
	BinlogDoDB     []string     `json:"logged,omitempty"`
	BinlogIgnoreDB []string     `json:"unlogged,omitempty"`
	ForeignDirs    []string     `json:"foreign_dirs,omitempty"`
	Hashes         []objectHash `json:"defined"`
}

// objectHash is a schema object with the hash of its definition.
type objectHash struct {
	model.SchemaObject
	Hash string `json:"h"`
}

// newSchemaResponse converts a schema snapshot to its wire form, in which the hashes are a list instead of a map.
func newSchemaResponse(snapshot model.SchemaSnapshot) schemaResponse {
	response := schemaResponse{
		Flavor:         snapshot.Flavor,
		VersionNumber:  snapshot.HashFormat*hashFormatFactor + snapshot.VersionNumber,
		ServerID:       snapshot.ServerID,
		Executed:       snapshot.Executed,
		DDLCount:       snapshot.DDLCount,
		BinlogDoDB:     snapshot.BinlogDoDB,
		BinlogIgnoreDB: snapshot.BinlogIgnoreDB,
		ForeignDirs:    snapshot.ForeignDirs,
		Hashes:         make([]objectHash, 0, len(snapshot.Hashes)),
	}
	for object, hash := range snapshot.Hashes {
		response.Hashes = append(response.Hashes, objectHash{object, hash})
	}
	return response
}

// toSnapshot converts a schema snapshot from its wire form, in which the hashes are a list instead of a map.
func (r schemaResponse) toSnapshot() model.SchemaSnapshot {
	snapshot := model.SchemaSnapshot{
		Flavor:         r.Flavor,
		VersionNumber:  r.VersionNumber % hashFormatFactor,
		HashFormat:     r.VersionNumber / hashFormatFactor,
		ServerID:       r.ServerID,
		Executed:       r.Executed,
		DDLCount:       r.DDLCount,
		BinlogDoDB:     r.BinlogDoDB,
		BinlogIgnoreDB: r.BinlogIgnoreDB,
		ForeignDirs:    r.ForeignDirs,
		Hashes:         make(map[model.SchemaObject]string, len(r.Hashes)),
	}
	for _, entry := range r.Hashes {
		snapshot.Hashes[entry.SchemaObject] = entry.Hash
	}
	return snapshot
}
