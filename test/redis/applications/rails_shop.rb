# A Rails test app, configured by the how-to snippet in EXAMPLE. It sends its own requests in-process.
require "logger"
require "rails"
require "action_controller/railtie"
require "active_support/core_ext/integer/time"

class Shop < Rails::Application
  config.eager_load = false
  config.hosts.clear
  config.logger = Logger.new($stderr, level: :error)
  config.secret_key_base = ENV["SESSION_SECRET"]
  eval ENV["EXAMPLE"]
end
Shop.initialize!

class ShopController < ActionController::Base
  def login = render(plain: session[:user] = "ada")
  def user = render(plain: session[:user] || "nobody")

  def logout
    reset_session
    head :ok
  end
end
Shop.routes.draw { %w[login user logout].each { |page| get page, to: "shop##{page}" } }

cache = Rails.cache
if ARGV == ["clear"]
  cache.clear
else
  cache.write_multi({ "tea" => "green", "jam" => "red" })
  cache.delete("jam")
  views = 2.times.map { cache.increment("views", 1, expires_in: 60) }.last
  browser = Rack::MockRequest.new(Shop)
  cookie = browser.get("/login")["Set-Cookie"].split(";").first
  before, _, after = %w[/user /logout /user].map { |page| browser.get(page, "HTTP_COOKIE" => cookie).body }
  puts [cache.read("tea"), cache.read("jam") || "gone", views, before, after].join(" ")
end
