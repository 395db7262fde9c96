package peer

import (
	"context"
	"time"

	"resilver/watchdog/model"
)

const structurePath = "/v1/structure"

// allowed is how long an answer may take, and how many bytes it may have. A
// structure of 100,000 tables takes half a minute and 40 MB.
func allowed(path string) (time.Duration, int64) {
	switch path {
	case structurePath:
		return 2 * time.Minute, 256 << 20
	case switchPath:
		return 2 * time.Minute, maxAnswer
	}
	return answerTimeout, maxAnswer
}

// structure is a watchdog.Structure on the wire.
type structure struct {
	Flavor        string    `json:"flavor"`
	VersionNumber int       `json:"version_number"`
	ServerID      uint32    `json:"server_id"`
	Executed      string    `json:"executed"`
	Logged        []string  `json:"logged,omitempty"`
	Unlogged      []string  `json:"unlogged,omitempty"`
	Defined       []defined `json:"defined"`
}

type defined struct {
	model.Definition
	Hash string `json:"h"`
}

func structureOf(is model.Structure) structure {
	out := structure{is.Flavor, is.VersionNumber, is.ServerID, is.Executed, is.Logged, is.Unlogged, make([]defined, 0, len(is.Defined))}
	for d, hash := range is.Defined {
		out.Defined = append(out.Defined, defined{d, hash})
	}
	return out
}

// Structure asks the named node how all that was made by SQL there is defined
// (watchdog.Peers).
func (c *Client) Structure(ctx context.Context, node string) (model.Structure, error) {
	is, err := question[structure]{structurePath, "for its schema", func(a structure) bool { return a.Flavor != "" }}.ask(ctx, c, node, nil)
	if err != nil {
		return model.Structure{}, err
	}
	out := model.Structure{Flavor: is.Flavor, VersionNumber: is.VersionNumber, ServerID: is.ServerID, Executed: is.Executed, Logged: is.Logged, Unlogged: is.Unlogged,
		Defined: make(map[model.Definition]string, len(is.Defined))}
	for _, d := range is.Defined {
		out.Defined[d.Definition] = d.Hash
	}
	return out, nil
}
