# frozen_string_literal: true

require_relative "support/helper"

class SetupTest < SidekiqTest
  def addresses(address) = Corndogs::Sidekiq::Endpoint.new(address:).addresses.map(&:to_s)

  # Responds to one request per connection, and returns its address.
  def proxy(*responses)
    server = TCPServer.new("127.0.0.1", 0)
    Thread.new do
      responses.each { |response| server.accept.tap { |socket| socket.gets("{}") && socket.write(response) }.close }
      server.close
    end
    "127.0.0.1:#{server.addr[1]}"
  end

  def cluster(address) = Corndogs::Sidekiq::Cluster.new(Corndogs::Sidekiq::Settings.new(address:, retry_for: PATIENCE))

  def test_addresses_have_the_syntax_of_the_other_clients
    assert_equal %w[a:5080 b:1 c:80 [::1]:5080 [::1]:2], addresses("a, b:1,http://c/,::1,[::1]:2")
    ["", "5080", "a:0", "redis://a", "a/b", "http://a,https://b"].each { |text| assert_raises(ArgumentError) { addresses(text) } }
  end

  def test_proxy_errors_are_retried_and_chunks_are_joined
    chunked = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\n{\"a\"\r\n3\r\n:1}\r\n0\r\n\r\n"
    assert_equal({ "a" => 1 }, cluster(proxy("", "HTTP/1.0 502 Bad Gateway\r\n\r\n<html>", chunked)).call("GetQueues", {}))
  end

  def test_login_page_is_not_a_success
    assert_raises(Corndogs::Sidekiq::Rejected) { cluster(proxy("HTTP/1.1 200 OK\r\n\r\n<html>")).call("GetQueues", {}) }
  end

  def test_incompatible_gems_stop_the_startup_and_name_their_replacement
    { LimitFetch: /limit set/, Pro: /open-source/ }.each do |name, hint|
      Sidekiq.const_set(name, Module.new)
      assert_match hint, assert_raises(Corndogs::Sidekiq::Unsupported) { install }.message
    ensure
      Sidekiq.send(:remove_const, name)
    end
  end

  def test_roles_follow_patterns_and_implications
    grants = [{ "roles" => %w[look], "queues" => %w[mail-* crm] }, { "roles" => %w[operate], "queues" => %w[crm] }]
    roles = Corndogs::Sidekiq::Roles.new(grants)
    assert_equal([%w[submit work operate], [], %w[submit work read operate]], %w[mail-a crm crm2].map { roles.missing(_1) })
  end

  def test_another_fetcher_stops_the_startup
    launcher = Sidekiq::Launcher.new(Sidekiq::Config.new(fetch_class: String))
    assert_match(/String fetches/, assert_raises(Corndogs::Sidekiq::Unsupported) { launcher.run }.message)
  end
end
