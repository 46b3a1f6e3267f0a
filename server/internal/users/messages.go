package users

import (
	"slices"
	"strings"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
)

func encodeList(a raftfsm.Auth) *ostrakapb.ListAuthResponse {
	list := &ostrakapb.ListAuthResponse{Enabled: a.Enabled}
	root, _ := a.User(raftfsm.RootName)
	for _, user := range append([]raftfsm.User{root}, a.WithoutUser(raftfsm.RootName).Users...) {
		list.Users = append(list.Users, encodeUser(user))
	}
	slices.SortFunc(list.Users, func(a, b *ostrakapb.User) int { return strings.Compare(a.Name, b.Name) })
	for _, role := range a.Roles {
		list.Roles = append(list.Roles, encodeRole(role))
	}
	return list
}

func encodeUser(u raftfsm.User) *ostrakapb.User {
	return &ostrakapb.User{Name: u.Name, Roles: u.Roles, HasPassword: u.PasswordHash != ""}
}

func encodeRole(r raftfsm.Role) *ostrakapb.Role {
	return &ostrakapb.Role{Name: r.Name, Read: convertAll[[]byte](r.Read), Write: convertAll[[]byte](r.Write),
		Monitor: r.Rights.Has(raftfsm.RightMonitor), Admin: r.Rights.Has(raftfsm.RightAdmin),
		Backup: r.Rights.Has(raftfsm.RightBackup)}
}

func decodeRole(p *ostrakapb.Role) raftfsm.Role {
	role := raftfsm.Role{Name: p.GetName(), Read: convertAll[string](p.GetRead()),
		Write: convertAll[string](p.GetWrite())}
	if p.GetMonitor() {
		role.Rights |= raftfsm.RightMonitor
	}
	if p.GetAdmin() {
		role.Rights |= raftfsm.RightAdmin
	}
	if p.GetBackup() {
		role.Rights |= raftfsm.RightBackup
	}
	return role
}

func convertAll[To, From string | []byte](all []From) (converted []To) {
	for _, one := range all {
		converted = append(converted, To(one))
	}
	return converted
}
