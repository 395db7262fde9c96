package install

import (
	"fmt"
	"path/filepath"
)

// Identity is what must be equal, or must differ, between the servers of a cluster.
type Identity struct {
	Series string `json:"series"` // engine and release series, such as "MariaDB 10.11"
	// FixedServerID is the server_id if an option sets it, and 0 if the installation will choose one.
	FixedServerID uint32 `json:"fixed_server_id"`
	ServerUUID    string `json:"server_uuid"` // empty on MariaDB
	// The server gets a new server_uuid if UUIDFile is deleted and Unit is restarted.
	UUIDFile string `json:"uuid_file"`
	Unit     string `json:"unit"`
}

// Identity returns the server's release series, server_id and server_uuid, for comparison with the cluster's other
// servers. The series must be equal, and the two ids must differ. The server_id is left at 0 unless an option sets it,
// because the installation will choose one.
func (s *Server) Identity() Identity {
	obs := s.Observation
	id := Identity{Series: fmt.Sprintf("%s %d.%d", s.engineName(), obs.VersionNumber/10000, obs.VersionNumber/100%100)}

	if s.nextStartOptions()["server_id"] != "" {
		id.FixedServerID = obs.ServerID
	}
	if !s.isMariaDB() {
		id.ServerUUID = obs.ServerUUID
		id.UUIDFile, id.Unit = filepath.Join(obs.Datadir, "auto.cnf"), s.Unit
	}
	return id
}
