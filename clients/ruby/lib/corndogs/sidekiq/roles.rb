# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Compares the roles that the server grants to this process with those that Sidekiq needs.
    class Roles
      USES = {
        "submit" => "enqueuing and importing", "work" => "running jobs", "read" => "Sidekiq's API and web interface",
        "operate" => "changing jobs through the API, exporting and retry_queue"
      }.freeze
      # By the names that the server reports.
      IMPLIED = { "look" => ["read"], "operate" => USES.keys, "admin" => USES.keys }.freeze

      def self.fetch(retry_for:) = new(Sidekiq.cluster.call("WhoAmI", {}, retry_for:).fetch("grants", []))

      def initialize(grants)
        @grants = grants
      end

      def missing(server_queue)
        grants = @grants.select { |grant| grant.fetch("queues", []).any? { |pattern| covers?(pattern, server_queue) } }
        USES.keys - grants.flat_map { |grant| grant.fetch("roles", []) }.flat_map { |role| IMPLIED.fetch(role, role) }
      end

      # One message for each combination of roles that some of the queues lack.
      def warnings(server_queues)
        unneeded = WorkerProcess.running? ? [] : ["work"]
        server_queues.group_by { |queue| missing(queue) - unneeded }.except([]).to_h do |roles, queues|
          list = roles.map { |role| "`#{role}` (#{USES[role]})" }.join(", ")
          [roles, "This process lacks these roles on #{queues.join(", ")}: #{list}. Grant them in Corndogs' access file."]
        end
      end

      private

      def covers?(pattern, queue) = pattern.end_with?("*") ? queue.start_with?(pattern.chop) : queue == pattern
    end
  end
end
