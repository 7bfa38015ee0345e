# frozen_string_literal: true

require "json"
require "time"

module Corndogs
  module Sidekiq
    # Makes single tries of calls at one address, over a pool of connections.
    class Node
      SERVICES = {
        "FinishAttempt" => "v1alpha1.Framework", "FindTasks" => "v1alpha1.Framework", "WhoAmI" => "cluster.v1alpha1.Cluster",
        "ReadRecords" => "v1alpha1.Record", "WriteRecords" => "v1alpha1.Record"
      }.freeze
      HEADERS = { "content-type" => "application/json", "corndogs-client" => "sidekiq/#{VERSION}" }.freeze
      # A gateway's errors may have a field `code` too.
      CODES = %w[
        canceled unknown invalid_argument deadline_exceeded not_found already_exists permission_denied resource_exhausted
        failed_precondition aborted out_of_range unimplemented internal unavailable data_loss unauthenticated
      ].freeze
      TRANSIENT_CODES = %w[unavailable unknown deadline_exceeded canceled aborted].freeze
      TRANSIENT_STATUSES = [408, 425, 429, 500, 502, 503, 504, *506..599].freeze
      # These have the code `unavailable`, but last until workers have made space.
      FULL = %w[disk_full records_full].freeze
      # A wrong header must not stop a worker for days.
      MAX_RETRY_AFTER = 300

      def initialize(address, endpoint)
        @address = address
        @endpoint = endpoint
        @idle = []
        @lock = Mutex.new
      end

      def call(name, body, headers, timeout)
        path = "/corndogs.#{SERVICES.fetch(name, "v1alpha1.Corndogs")}Service/#{name}"
        status, text, retry_after = post(path, headers, body, timeout)
        response = parse(text)
        return response if status == 200 && response

        raise server_error(name, response, retry_after) if response && CODES.include?(response["code"])

        raise gateway_error(status, response, retry_after)
      end

      private

      def post(path, headers, body, timeout)
        headers = HEADERS.merge(headers)
        token = @endpoint.token
        headers["authorization"] = "Bearer #{token}" if token
        socket = checkout
        socket.post(path, headers, body, timeout).tap { @lock.synchronize { @idle << socket } }
      rescue IOError, SystemCallError, SocketError, *(OpenSSL::SSL::SSLError if @endpoint.tls_context) => e
        raise Unavailable, "#{@address}: #{e.message}"
      end

      def checkout
        while (socket = @lock.synchronize { @idle.pop })
          return socket if socket.reusable?

          socket.close
        end
        HttpSocket.new(@address, @endpoint)
      end

      def parse(text)
        Hash.try_convert(JSON.parse(text))
      rescue JSON::ParserError
        nil
      end

      def server_error(name, response, retry_after)
        code, reason, message = response.values_at("code", "reason", "message")
        return unavailable("#{@address}: #{message}", retry_after) if TRANSIENT_CODES.include?(code) && !FULL.include?(reason)

        hint = "; this gem requires Corndogs #{VERSION} or later" if reason == "unknown_field" || code == "unimplemented"
        hint = "; in Ruby, set CORNDOGS_TOKEN_FILE, or pass `token_file` to `install`" if code == "unauthenticated"
        Rejected.new("Corndogs rejected #{name}: #{message}#{hint}", code, reason)
      end

      def gateway_error(status, response, retry_after)
        detail = ": #{response["message"]}" if response&.key?("message")
        message = "#{@address}: HTTP status #{status}, which is not a response of Corndogs#{detail}"
        return unavailable(message, retry_after) if TRANSIENT_STATUSES.include?(status)

        Rejected.new(message, nil, (Rejected::TOO_LARGE if status == 413))
      end

      def unavailable(message, retry_after) = Unavailable.new(message, [seconds(retry_after.to_s), MAX_RETRY_AFTER].min)

      def seconds(retry_after)
        retry_after.match?(/\A\d*\z/) ? retry_after.to_i : Time.httpdate(retry_after).to_f - Clock.wall
      rescue ArgumentError
        0
      end
    end
  end
end
