# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # The addresses of a cluster, and the credentials for it.
    class Endpoint
      Address = Struct.new(:host, :port, :scheme) do
        def to_s = host.include?(":") ? "[#{host}]:#{port}" : "#{host}:#{port}"
      end
      ADDRESS = %r{\A(?:(?<scheme>https?)://)?(?<host>\[[\h:.]+\]|(?!\d+\z)[\w.-]+)(?::(?<port>\d+))?/?\z}
      PORTS = { "https" => 443, "http" => 80, nil => 5080 }.freeze

      attr_reader :addresses, :tls_context, :server_name

      def initialize(address: nil, token: nil, token_file: nil, tls: nil)
        texts = Array(address || variable("CORNDOGS_ADDRESS") || "127.0.0.1").join(",").split(",")
        raise ArgumentError, "address: at least one HOST:PORT is required" if texts.empty?
        raise ArgumentError, "address: must not contain credentials; use `token`" if texts.any?(/@/)

        @addresses = texts.map { |text| parse(text.strip.downcase) }
        @token = token
        @token_file = token_file || (variable("CORNDOGS_TOKEN_FILE") unless token)
        configure_tls(**(tls.is_a?(Hash) ? tls : {})) if tls?(tls)
      end

      # Reads the file at most once per second, so that the token can be rotated.
      def token
        if @token_file && (@read_at.nil? || Clock.now - @read_at > 1)
          @token = File.read(@token_file)
          @read_at = Clock.now
        end
        @token&.gsub(/\s/, "")
      end

      # Keeps the token out of error reports.
      def inspect = "#<#{self.class} #{addresses.map(&:to_s).join(",")}>"

      private

      def variable(name) = ENV.fetch(name, "").then { |value| value unless value.empty? }

      def parse(text)
        match = ADDRESS.match(text.match?(/\A[\h.]*(:[\h.]*){2,}\z/) ? "[#{text}]" : text)
        port = match && (match[:port] || PORTS[match[:scheme]]).to_i
        raise ArgumentError, "address: must be HOST:PORT or a URL, got #{text.inspect}" unless (1..65_535).cover?(port)

        Address.new(match[:host].delete("[]"), port, match[:scheme])
      end

      def tls?(option)
        schemes = addresses.map(&:scheme)
        enabled = option.nil? ? schemes.include?("https") || variable("CORNDOGS_TLS_CA") : option
        wrong, state = enabled ? %w[http enabled] : %w[https disabled]
        raise ArgumentError, "address: begins with #{wrong}://, but TLS is #{state}" if schemes.include?(wrong)

        !!enabled
      end

      def configure_tls(ca_file: variable("CORNDOGS_TLS_CA"), cert_file: nil, key_file: nil, server_name: nil)
        raise ArgumentError, "tls: cert_file and key_file must be specified together" if cert_file.nil? != key_file.nil?

        require "openssl"
        @server_name = server_name
        @tls_context = OpenSSL::SSL::SSLContext.new
        # HttpSocket checks the name, because this option doesn't cover IP addresses.
        @tls_context.set_params({ ca_file: ca_file&.to_s, verify_hostname: false }.compact)
        if cert_file
          certificate, *chain = OpenSSL::X509::Certificate.load_file(cert_file)
          @tls_context.add_certificate(certificate, OpenSSL::PKey.read(File.read(key_file)), chain)
        end
        @tls_context.setup
      end
    end
  end
end
