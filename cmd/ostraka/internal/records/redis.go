package records

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"unicode/utf8"
)

// databases is the number of Redis databases.
const databases = 16

// Names of members that only the lines of collections and of Redis databases have.
const (
	nameDatabase = "redis_db"
	nameType     = "type"
)

// RedisLine holds the members of a Line that describe a collection, or a key of a Redis database.
type RedisLine struct {
	// Database is also given for the empty key of database 0, which is otherwise taken for a mistake.
	Database *int   `json:"redis_db,omitempty"`
	Type     string `json:"type,omitempty"`
	// Length is given on a line without members.
	Length *int64 `json:"length,omitempty"`
	Part   string `json:"part,omitempty"`
	Offset int64  `json:"offset,omitempty"`
	// If any of the members is not UTF-8, all are in MembersBase64.
	Members       []string `json:"members,omitempty"`
	MembersBase64 []string `json:"members_base64,omitempty"`
}

func newRedisLine(r Record) RedisLine {
	l := RedisLine{Type: r.Type, Part: r.Part, Offset: r.Offset}
	if r.Database != 0 || len(r.Key) == 0 {
		l.Database = new(r.Database)
	}
	if r.Type != "" && r.Members == nil {
		l.Length = new(r.Length)
	}
	binary := slices.ContainsFunc(r.Members, func(m []byte) bool { return !utf8.Valid(m) })
	for _, m := range r.Members {
		if binary {
			l.MembersBase64 = append(l.MembersBase64, base64.StdEncoding.EncodeToString(m))
		} else {
			l.Members = append(l.Members, string(m))
		}
	}
	return l
}

// decodeRedis fills in what a RedisLine says. An object with a value is no collection, whatever its other members are.
func decodeRedis(object []byte, r *Record, hasValue bool) error {
	var l RedisLine
	var err error
	if hasValue {
		err = json.Unmarshal(object, &struct {
			Database **int `json:"redis_db"`
		}{&l.Database})
	} else {
		err = json.Unmarshal(object, &l)
	}
	switch {
	case err != nil:
		return err
	case l.Database != nil && (*l.Database < 0 || *l.Database >= databases):
		return fmt.Errorf("%s must be 0 to %d", nameDatabase, databases-1)
	case l.Members != nil && l.MembersBase64 != nil:
		return errors.New(`both "members" and "members_base64" are given`)
	case !hasValue && l.Type == "":
		return fmt.Errorf("%w: no %q in %s", ErrMissing, nameValue, Excerpt(object))
	case hasLoneSurrogate(object):
		return fmt.Errorf(`half of a surrogate pair in a \u escape of %s`, Excerpt(object))
	}
	if l.Database != nil {
		r.Database, r.mayBeEmpty = *l.Database, true
	}
	r.Type, r.Part, r.Offset = l.Type, l.Part, l.Offset
	if l.Length != nil {
		r.Length = *l.Length
	}
	return l.decodeMembers(r)
}

func (l *RedisLine) decodeMembers(r *Record) error {
	for _, m := range l.Members {
		r.Members = append(r.Members, []byte(m))
	}
	for _, coded := range l.MembersBase64 {
		m, err := decodeBase64([]byte(coded))
		if err != nil {
			return err
		}
		r.Members = append(r.Members, m)
	}
	return nil
}

// isCollectionLine reports whether an object without a value has the members of a collection's line.
func isCollectionLine(names []string) bool {
	return slices.Contains(names, nameType) && slices.ContainsFunc(names, func(name string) bool {
		return name == "length" || name == "members" || name == "members"+base64Suffix
	})
}
