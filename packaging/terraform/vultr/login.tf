# The application's login. The agents create it when the cluster forms, so it can't be added to a mesh later.

locals {
  # The owner that the mesh started with; a mesh from before this variable has none.
  owner          = try(local.defaults.owner, null)
  owner_password = local.owner == null ? null : coalesce(var.owner_password, random_password.owner.result)

  # A verifier doesn't reveal the password.
  knows_password = local.owner == null ? false : !startswith(local.owner_password, "SCRAM-SHA-256$")
  login          = compact([local.owner, local.knows_password ? local.owner_password : null])
  user_info      = join(":", [for part in local.login : replace(urlencode(part), "+", "%20")])
}

resource "random_password" "owner" {
  length  = 32
  special = false
}
