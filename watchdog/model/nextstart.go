package model

// LostSetting is a server setting that replication or resilver needs, and that mysqld has now but would not have after
// a restart.
type LostSetting struct {
	Name   string
	Wanted string
	Next   string // the value after a restart
	// Persisted means that the next value is from SET PERSIST, which overrides the option files.
	Persisted bool
	// Fatal means that mysqld would not start, or would be unable to replicate.
	Fatal  bool
	Effect string
}

// Message says which value the setting would have after a restart of mysqld on node, and with what effect.
func (s LostSetting) Message(node string) string {
	return "after a restart, mysqld on " + node + " would have " + s.Name + "=" + s.Next + " instead of " + s.Wanted + ", so " + s.Effect
}

// Hint tells the operator how to make the setting survive a restart of mysqld on node.
func (s LostSetting) Hint(node string) string {
	fix := "set " + s.Name + "=" + s.Wanted + " in mysqld's option file on " + node
	if s.Persisted {
		fix += ", and run there: RESET PERSIST " + s.Name
	}
	return fix
}
