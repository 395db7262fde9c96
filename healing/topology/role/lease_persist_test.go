package role

import "context"

func (s *sidecar) ResetPersistedWritable(context.Context) ([]string, error) { return nil, nil }
