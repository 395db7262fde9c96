package config

// Origin says where an operator sets a node's local keys. It serves messages.
type Origin struct {
	File string
	// InContainer means that File is generated from the environment at each start, and that there is neither systemd
	// nor anything to install.
	InContainer bool
}

// HowToSet returns the steps that put a new value of key into effect.
func (o Origin) HowToSet(key string) string {
	if o.InContainer {
		return "set " + VariableName(key) + ", and recreate the container (docs/containers.md)"
	}
	return "set " + key + " in " + o.File + ", and run `resilver install`"
}
