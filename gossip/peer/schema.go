package peer

import (
	"context"
	"time"

	"resilver/watchdog/model"
)

const schemaPath = "/v1/structure"

// responseLimits is how long an answer may take, and how many bytes it may have. A
// structure of 100,000 tables takes half a minute and 40 MB.
func responseLimits(path string) (time.Duration, int64) {
	switch path {
	case schemaPath:
		return 2 * time.Minute, 256 << 20
	case switchoverPath, restartPath, restartCheckPath:
		return 2 * time.Minute, maxResponseBytes
	}
	return responseTimeout, maxResponseBytes
}

// schemaResponse is a model.SchemaSnapshot on the wire.
type schemaResponse struct {
	Flavor        string       `json:"flavor"`
	VersionNumber int          `json:"version_number"`
	ServerID      uint32       `json:"server_id"`
	Executed      string       `json:"executed"`
	Logged        []string     `json:"logged,omitempty"`
	Unlogged      []string     `json:"unlogged,omitempty"`
	Defined       []objectHash `json:"defined"`
}

type objectHash struct {
	model.SchemaObject
	Hash string `json:"h"`
}

func newSchemaResponse(is model.SchemaSnapshot) schemaResponse {
	out := schemaResponse{is.Flavor, is.VersionNumber, is.ServerID, is.Executed, is.BinlogDoDB, is.BinlogIgnoreDB, make([]objectHash, 0, len(is.Hashes))}
	for d, hash := range is.Hashes {
		out.Defined = append(out.Defined, objectHash{d, hash})
	}
	return out
}

// Structure asks the named node how all that was made by SQL there is defined
// (model.Peers).
func (c *Client) Structure(ctx context.Context, node string) (model.SchemaSnapshot, error) {
	is, err := rpc[schemaResponse]{schemaPath, "for its schema", func(a schemaResponse) bool { return a.Flavor != "" }}.call(ctx, c, node, nil)
	if err != nil {
		return model.SchemaSnapshot{}, err
	}
	out := model.SchemaSnapshot{Flavor: is.Flavor, VersionNumber: is.VersionNumber, ServerID: is.ServerID, Executed: is.Executed, BinlogDoDB: is.Logged, BinlogIgnoreDB: is.Unlogged,
		Hashes: make(map[model.SchemaObject]string, len(is.Defined))}
	for _, d := range is.Defined {
		out.Hashes[d.SchemaObject] = d.Hash
	}
	return out, nil
}
