package store

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/healing/backup/store/storetest"
)

func TestProbe(t *testing.T) {
	server := storetest.Start(t, storetest.Options{})
	proxy := server.Proxy()
	deny := func(ops ...string) storetest.Hook {
		return func(w http.ResponseWriter, r *storetest.Request) {
			if slices.Contains(ops, r.Op) {
				r.Refuse(w, http.StatusForbidden, "AccessDenied")
			} else {
				r.Forward(w)
			}
		}
	}
	without := func(header string) storetest.Hook {
		return func(w http.ResponseWriter, r *storetest.Request) {
			r.Header.Del(header)
			r.Forward(w)
		}
	}

	for name, c := range map[string]struct {
		hook               storetest.Hook
		failure, noCleanup string
		overwrites         bool
		lifetime           time.Duration
	}{
		"a sound store":   {},
		"no location":     {hook: deny("GetBucketLocation")},
		"no write":        {hook: deny("PutObject"), failure: "permission s3:PutObject"},
		"no list":         {hook: deny("ListObjectsV2"), failure: "permission s3:ListBucket"},
		"no read":         {hook: deny("GetObject"), failure: "permission s3:GetObject"},
		"no delete":       {hook: deny("DeleteObject"), failure: "permission s3:DeleteObject"},
		"no parts":        {hook: deny("UploadPart"), failure: "permission s3:PutObject"},
		"no list of them": {hook: deny("ListMultipartUploads"), noCleanup: "permission s3:ListBucketMultipartUploads"},
		"no abort":        {hook: deny("AbortMultipartUpload"), noCleanup: "permission s3:AbortMultipartUpload"},
		"no ranges":       {hook: without("Range"), failure: "range"},
		"no condition":    {hook: without("If-None-Match"), overwrites: true},
		"a wrong key": {failure: "SignatureDoesNotMatch", hook: func(w http.ResponseWriter, r *storetest.Request) {
			r.Refuse(w, http.StatusForbidden, "SignatureDoesNotMatch")
		}},
		"a missing object is forbidden": {failure: "without a condition", hook: func(w http.ResponseWriter, r *storetest.Request) {
			if r.Op == "GetObject" {
				answer := httptest.NewRecorder()
				if r.Forward(answer); answer.Code == http.StatusNotFound {
					r.Refuse(w, http.StatusForbidden, "AccessDenied")
					return
				}
			}
			r.Forward(w)
		}},
		"a listing that lags": {failure: "strong consistency", hook: func(w http.ResponseWriter, r *storetest.Request) {
			if r.Op == "ListObjectsV2" {
				_, _ = w.Write([]byte("<ListBucketResult></ListBucketResult>"))
			} else {
				r.Forward(w)
			}
		}},
		"a lifecycle rule": {lifetime: 35 * 24 * time.Hour, hook: func(w http.ResponseWriter, r *storetest.Request) {
			midnight := time.Now().UTC().Truncate(24*time.Hour).AddDate(0, 0, 36)
			w.Header().Set("X-Amz-Expiration", `expiry-date="`+midnight.Add(time.Minute).Format(http.TimeFormat)+`", rule-id="old"`)
			r.Forward(w)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			proxy.SetHook(c.hook)
			s, err := Open(proxy.Config(strings.ReplaceAll(name, " ", "-")))
			must(t, err)
			result, err := s.Probe(t.Context())
			says := func(err error, text string) bool {
				return (err == nil) == (text == "") && (err == nil || strings.Contains(err.Error(), text))
			}
			if !says(err, c.failure) || !says(result.NoCleanup, c.noCleanup) || result.Overwrites != c.overwrites ||
				result.Lifetime < c.lifetime || result.Lifetime > c.lifetime+c.lifetime/30 {
				t.Errorf("got %+v, %v", result, err)
			}
			if err == nil {
				must(t, s.DeleteUnfinished(t.Context(), "a"))
			}

			proxy.SetHook(nil)
			if left, err := s.List(t.Context(), Range{}); err != nil || len(left) > 0 && name != "no delete" {
				t.Errorf("%v is left: %v", left, err)
			}
		})
	}
}

func TestServerThatRefusesTheConditionStoresObjects(t *testing.T) {
	proxy := storetest.Start(t, storetest.Options{}).Proxy()
	proxy.SetHook(func(w http.ResponseWriter, r *storetest.Request) {
		if r.Header.Get("If-None-Match") != "" {
			r.Refuse(w, http.StatusNotImplemented, "NotImplemented")
		} else {
			r.Forward(w)
		}
	})

	for name, size := range map[string]int{"a/small": 10, "a/large": minPartBytes + 1} {
		s, err := Open(proxy.Config("p"))
		must(t, err)
		data := random(size, 1)
		must(t, put(t.Context(), s, name, data))
		if got, err := get(t.Context(), s, name); err != nil || !bytes.Equal(got, data) {
			t.Errorf("read %d of %d bytes: %v", len(got), size, err)
		}
		if result, err := s.Probe(t.Context()); err != nil || !result.Overwrites {
			t.Errorf("got %+v, %v", result, err)
		}
	}
}
