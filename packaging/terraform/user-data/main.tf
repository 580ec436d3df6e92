# The user-data of the machines, one and the same for all of a site. It needs no provider, so that what it
# makes can be checked without an account: `terraform apply` in this directory.

terraform {
  required_version = ">= 1.5"
}

variable "name" {
  description = "The cluster's name."
  type        = string

  validation {
    condition     = can(regex("^[a-z0-9-]{1,32}$", var.name))
    error_message = "The name has 1 to 32 characters of a-z, 0-9 and '-'."
  }
}

variable "database" {
  description = "The database that is replicated; the cluster's name when not given."
  type        = string
  default     = null
}

variable "owner" {
  description = "The application's role, which owns the database; none when not given."
  type        = string
  default     = null
}

variable "owner_password" {
  description = "The password that `owner` gets when the cluster forms, or its SCRAM-SHA-256 verifier."
  type        = string
  default     = null
  sensitive   = true

  validation {
    condition     = var.owner_password == null ? true : can(regex("^[^\r\n]+$", var.owner_password))
    error_message = "The password is one line that is not empty."
  }
}

variable "clients" {
  description = "Networks from which applications may log in, such as 10.0.1.0/24."
  type        = list(string)
  default     = []
}

variable "sites" {
  description = "The sites that have machines. Several get the timeouts of a WAN."
  type        = list(string)
  default     = []
}

variable "witness_site" {
  description = "A third site for a witness, which has no PostgreSQL and only votes; none when not given."
  type        = string
  default     = null
}

variable "bootstrap_expect" {
  description = "How many machines form the cluster; later ones join it."
  type        = number
  default     = null

  validation {
    condition     = contains(range(1, 17), coalesce(var.bootstrap_expect, 1))
    error_message = "From 1 to 16 machines found a cluster."
  }
}

variable "seeds" {
  description = "Addresses or DNS names of the first machines."
  type        = list(string)

  validation {
    condition     = length(var.seeds) > 0
    error_message = "Without seeds no machine finds another."
  }
}

variable "token" {
  description = "The join token: echo \"pgaa1.$(openssl rand -hex 4).$(openssl rand -hex 32)\""
  type        = string
  sensitive   = true

  validation {
    condition     = can(regex("^pgaa1\\.[0-9a-f]{8}\\.[0-9a-f]{64}$", var.token))
    error_message = "A join token is pgaa1.<8 hex digits>.<64 hex digits>."
  }
}

variable "package" {
  description = "Where the Debian package is fetched from at the first boot, and its SHA-256; null for an image that has it."
  type = object({
    url    = string
    sha256 = string
  })
  default = null

  validation {
    condition     = var.package == null ? true : can(regex("^[0-9a-f]{64}$", var.package.sha256))
    error_message = "The package's SHA-256 has 64 hex digits."
  }
}

variable "settings" {
  description = "Further settings by section, such as { writes = { mode = \"home\" }, parameters = { work_mem = \"16MB\" } }."
  type        = any
  default     = {}
}

variable "status_users" {
  description = "Login users who may run `pgaa-agent status` without sudo."
  type        = list(string)
  default     = []
}

variable "backup" {
  description = "The settings of [backup], such as { repository = \"s3\", bucket = \"shop-backups\", ... }, or { repository = \"off\" } for a mesh without backups."
  type        = any

  validation {
    condition     = contains(["posix", "s3", "azure", "gcs", "sftp", "off"], try(var.backup.repository, ""))
    error_message = "`backup.repository` is one of posix, s3, azure, gcs and sftp, or off for a mesh without backups."
  }
}

variable "backup_key" {
  description = "The repository's secret key."
  type        = string
  default     = null
  sensitive   = true
}

variable "backup_cipher" {
  description = "The passphrase that encrypts the repository. Keep a copy elsewhere: nothing can be restored without it."
  type        = string
  default     = null
  sensitive   = true
}

variable "backup_unencrypted" {
  description = "The repository has no passphrase, so whoever reads it gets all data."
  type        = bool
  default     = false
}

variable "restore" {
  description = "New machines form the mesh from the backups: the settings of [restore]; an empty mesh when not given."
  type = object({
    target_time = string
    mesh        = optional(string)
    drill       = optional(bool)
  })
  default = null

  validation {
    condition     = var.restore == null ? true : contains(["auto", "latest"], var.restore.target_time) || can(timeadd(var.restore.target_time, "0s"))
    error_message = "`restore.target_time` is \"auto\", \"latest\", or a time such as 2026-11-21T20:10:00Z."
  }
}

locals {
  has_backups = try(var.backup.repository, "off") != "off"

  # JSON's strings, numbers and lists are TOML's too. Naming the passphrase's file makes the agent insist on encryption.
  backup_lines  = try([for key, value in var.backup : "${key} = ${jsonencode(value)}\n" if value != null], [])
  restore_lines = try([for key, value in var.restore : "${key} = ${jsonencode(value)}\n" if value != null], [])
  backup_sections = join("", concat(
    ["\n[backup]\n"], local.backup_lines,
    var.backup_cipher == null ? [] : ["cipher_file = \"/etc/pgaa/backup-cipher\"\n"],
    var.restore == null ? [] : ["\n[restore]\n"], local.restore_lines,
  ))

  # Only what was asked for is written: an old image's agent refuses settings that it doesn't know.
  configuration = { for site in distinct(concat([""], var.sites, compact([var.witness_site]))) : site => join("", [
    "[cluster]\n",
    "name = ${jsonencode(var.name)}\n",
    "bootstrap_expect = ${jsonencode(var.bootstrap_expect)}\n",
    "seeds = ${jsonencode(var.seeds)}\n",
    # The witness joins with the same token when the others have formed the cluster. With "auto", machines do for ten years.
    try(var.restore.target_time, "") == "auto" ? "late_joins_h = 87600\n" : var.witness_site == null ? "" : "late_joins_h = 1\n",
    # That token only fills vacancies, so the witness needs one.
    var.witness_site != null ? "wanted_nodes = ${var.bootstrap_expect + 1}\n" : "",
    "\n[postgres]\n",
    "database = ${jsonencode(coalesce(var.database, var.name))}\n",
    var.owner == null ? "" : "owner = ${jsonencode(var.owner)}\n",
    length(var.clients) == 0 ? "" : "clients = ${jsonencode(var.clients)}\n",
    site == "" ? "" : "\n[node]\nsite = ${jsonencode(site)}\n",
    site == var.witness_site ? "role = \"witness\"\n" : "",
    length(distinct(concat(var.sites, compact([var.witness_site])))) < 2 ? "" : "\n[network]\nprofile = \"wan\"\n",
    site == var.witness_site ? "" : local.backup_sections,
  ]) }

  settings_file = {
    path        = "/etc/pgaa/agent.d/settings.toml"
    permissions = "0644"
    owner       = "root:root"
    content = join("", flatten([
      for section, values in var.settings : [for key, value in values : "${section}.${key} = ${jsonencode(value)}\n"]
    ]))
  }

  baked = var.package == null

  # Before PostgreSQL is installed there is no group of that name; the package then gives it the
  # secrets that are there.
  secret_file = local.baked ? { owner = "root:postgres", permissions = "0640" } : { owner = "root:root", permissions = "0600" }
  secrets = [
    for name, text in { token = var.token, owner-password = var.owner_password, backup-key = var.backup_key, backup-cipher = var.backup_cipher } :
    merge({ path = "/etc/pgaa/${name}", content = "${text}\n" }, local.secret_file) if text != null
  ]

  # As cloud-init/user-data-install says it, with every reason.
  no_cluster = {
    path        = "/etc/postgresql-common/createcluster.d/pgaa.conf"
    permissions = "0644"
    owner       = "root:root"
    content     = "create_main_cluster = false\n"
  }
  download = local.baked ? null : [
    "/usr/lib/apt/apt-helper", "download-file", var.package.url, "/var/cache/pgaa-agent.deb", "SHA256:${var.package.sha256}",
  ]
  # The package recommends it, but an older image may lack it.
  pgbackrest = ["sh", "-c", "command -v pgbackrest || { apt-get update; apt-get install --yes pgbackrest; }"]
  install = [
    # Some clouds' images come with a firewall that admits only ssh.
    ["sh", "-c", "! command -v ufw || { ufw allow 7432 && ufw allow 5432,7433,7434/tcp; }"],
    local.download,
  ]
  commands = { for site in keys(local.configuration) : site => concat(
    local.baked ? (!local.has_backups || site == var.witness_site ? [] : [local.pgbackrest]) : concat(local.install, [[
      "apt-get", "install", "--yes", site == var.witness_site ? "--no-install-recommends" : "--install-recommends", "/var/cache/pgaa-agent.deb",
    ]]),
    [for user in var.status_users : ["usermod", "--append", "--groups", "pgaa", "--", user]],
  ) }
  cloud_config = { for site, configuration in local.configuration : site => {
    write_files = concat(
      [{ path = "/etc/pgaa/agent.toml", permissions = "0644", owner = "root:root", content = configuration }],
      [for file in local.secrets : file if site != var.witness_site || file.path == "/etc/pgaa/token"],
      local.baked ? [] : [local.no_cluster],
      length(var.settings) == 0 ? [] : [local.settings_file],
    )
    package_update = local.baked ? null : true
    packages       = local.baked ? null : ["chrony"]
    runcmd         = length(local.commands[site]) == 0 ? null : local.commands[site]
  } }
  user_data = {
    for site, config in local.cloud_config :
    site => "#cloud-config\n${yamlencode({ for key, value in config : key => value if value != null })}"
  }
}

output "user_data" {
  description = "For machines without a site. The join token, the password and the backups' keys in it are secret."
  value       = local.user_data[""]
  sensitive   = true

  precondition {
    condition     = var.bootstrap_expect != null
    error_message = "Set `bootstrap_expect`."
  }

  precondition {
    condition     = var.owner_password == null || var.owner != null
    error_message = "`owner_password` needs `owner`."
  }

  precondition {
    condition     = local.has_backups || var.backup_key == null && var.backup_cipher == null && var.restore == null
    error_message = "`backup_key`, `backup_cipher` and `restore` need a repository in `backup`."
  }

  precondition {
    condition     = !local.has_backups || (var.backup_cipher != null || can(var.backup.cipher_file)) != var.backup_unencrypted
    error_message = "Set either `backup_cipher` to the repository's passphrase, or `backup_unencrypted` if it has none."
  }

  precondition {
    condition     = var.backup_key != null || contains(["posix", "off"], try(var.backup.repository, "off")) || can(var.backup.key_type) || can(var.backup.key_file)
    error_message = "The repository needs its secret key: set `backup_key`."
  }
}

output "user_data_by_site" {
  description = "The same for the machines of each of `sites`."
  value       = { for site in distinct(var.sites) : site => local.user_data[site] }
  sensitive   = true
}

output "witness_user_data" {
  description = "The same for the witness in `witness_site`."
  value       = var.witness_site == null ? null : local.user_data[var.witness_site]
  sensitive   = true

  precondition {
    condition     = var.witness_site == null ? true : !contains(concat([""], var.sites), var.witness_site)
    error_message = "A witness helps only in a site of its own: `witness_site` must not be one of `sites`."
  }
}
